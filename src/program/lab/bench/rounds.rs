//! Rounds of requests to several proxies by turns or together, and the table of what came out.
//!
//! The order changes from round to round, so that no proxy is always measured after the same other.
//! Shown is the middle of the rounds, with the least and the greatest beside it, and for CPU the
//! middle of the ratios within each round: what makes the machine slow for a while does so for all.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::contenders::Contender;
use super::statistics::{Spread, pooled, quantile};
use crate::console::output::say;
use crate::lab::load::{AnyError, Arrivals, Load, Outcome};

/// How rounds are made.
pub(super) struct Plan {
    /// Where clients run.
    pub(super) clients: Handle,
    pub(super) rounds: usize,
    /// All at the same time, on a processor that they share.
    pub(super) together: bool,
    /// Where access logs are written, which count as well.
    pub(super) logs: Option<PathBuf>,
    /// The requests of a round.
    pub(super) load: Load,
}

/// The rounds of one proxy.
pub(super) struct Series {
    pub(super) name: String,
    rounds: Vec<Round>,
}

struct Round {
    cpu_us: f64,
    per_second: f64,
    errors: usize,
    /// In milliseconds, sorted.
    times: Vec<f64>,
}

impl Plan {
    /// Requests to one proxy.
    pub(super) async fn measure(&self, who: &Contender, load: Load) -> Result<Outcome, AnyError> {
        Ok(who.send(load, &self.clients).await??)
    }

    /// The requests of a round; the first one warms up. Others go on where the last one ended: what
    /// that asked for may still be in a cache.
    fn round(&self, number: usize) -> Load {
        let Load { arrivals, requests, .. } = self.load;
        let arrivals = match arrivals {
            Arrivals::Random(rate, seed) => Arrivals::Random(rate, seed + number as u64),
            same => same,
        };
        let first = number * requests;
        let requests = if number == 0 { requests / 10 + 1 } else { requests };
        Load { arrivals, requests, first, ..self.load.clone() }
    }
}

/// Adds the rounds of each contender to its series.
pub(super) async fn run(
    contenders: &[Contender],
    plan: &Plan,
    all: &mut Vec<Series>,
) -> Result<(), AnyError> {
    let count = contenders.len();
    if all.is_empty() {
        let names = contenders.iter().map(|it| it.name.clone());
        all.extend(names.map(|name| Series { name, rounds: Vec::new() }));
    }
    for number in 0..=plan.rounds {
        // There and back: each has the one before it in the caches as often as the one after.
        let turn = |turn| (number + if number % 2 == 0 { turn } else { count - 1 - turn }) % count;
        let groups: Vec<Vec<usize>> = match plan.together {
            true => vec![(0..count).collect()],
            false => (0..count).map(|at| vec![turn(at)]).collect(),
        };
        for group in groups {
            if plan.load.on_time {
                // The proxies before it have had the processor and its caches.
                let requests = RETURNING * plan.load.connections;
                plan.measure(&contenders[group[0]], Load { requests, ..plan.round(0) }).await?;
            }
            if let Some(logs) = &plan.logs {
                // A hypervisor gives memory that was not in use just now at a high price.
                let file = logs.join("at-hand");
                std::fs::write(&file, vec![0; count * plan.load.requests * LINE])?;
                std::fs::remove_file(&file)?;
            }
            let cpu = |which: &usize| contenders[*which].peer.process.cpu_seconds();
            let before: Vec<f64> = group.iter().map(cpu).collect();
            let begin = |which: &usize| contenders[*which].send(plan.round(number), &plan.clients);
            let mut outcomes = Vec::new();
            for running in group.iter().map(begin).collect::<Vec<_>>() {
                outcomes.push(running.await??);
            }
            if plan.logs.is_some() {
                tokio::time::sleep(WRITTEN).await;
            }
            for ((which, before), outcome) in group.iter().zip(before).zip(outcomes) {
                if number > 0 {
                    all[*which].rounds.push(Round::of(&outcome, cpu(which) - before));
                }
            }
        }
    }
    Ok(())
}

impl Round {
    fn of(outcome: &Outcome, cpu: f64) -> Round {
        let times = outcome.times();
        Round {
            cpu_us: cpu * 1e6 / times.len().max(1) as f64,
            per_second: outcome.per_second(),
            errors: outcome.errors(),
            times,
        }
    }
}

/// The table; ratios are to the series named `base`. Per gigabyte where requests bring so many
/// bytes.
pub(super) fn print(all: &[Series], base: &str, upload: usize) {
    let (unit, scale, digits) = match upload {
        0 => ("CPU us/request", 1.0, 1),
        bytes => ("CPU s/GB", 1e3 / bytes as f64, 3),
    };
    let times = format!("{:>25} {:>25} {:>25}", "p50 ms", "p99 ms", "p99.9 ms");
    say!("{:22} {unit:>25} {:>9} requests/s {times}  errors", "", format!("to {base}"));
    let base = all.iter().find(|series| series.name == base);
    for series in all {
        let of = |value: &dyn Fn(&Round) -> f64| Spread::of(series.rounds.iter().map(value));
        let ratio = base.map_or("-".to_string(), |base| format!("{:.3}", series.cpu_to(base)));
        let quantile = |share| of(&|round| quantile(&round.times, share)).shown(3);
        say!(
            "{:22} {} {ratio:>9} {:10.0} {} {} {} {:7}",
            series.name,
            of(&|round| round.cpu_us * scale).shown(digits),
            of(&|round| round.per_second).middle,
            quantile(0.5),
            quantile(0.99),
            quantile(0.999),
            series.errors(),
        );
    }
    for series in all {
        let times = pooled(series.rounds.iter().map(|round| round.times.as_slice()));
        let [p99, p999] = [0.99, 0.999].map(|share| quantile(&times, share));
        say!("{:22} all rounds together: p99 {p99:.3} ms, p99.9 {p999:.3} ms", series.name);
    }
}

impl Series {
    /// Its entry in the file of `--json`, which `benches/charts.py` reads.
    pub(super) fn to_json(&self) -> Value {
        let cpu_us: Vec<f64> = self.rounds.iter().map(|round| round.cpu_us).collect();
        json!({ "name": self.name, "cpuUs": cpu_us, "errors": self.errors() })
    }

    fn errors(&self) -> usize {
        self.rounds.iter().map(|round| round.errors).sum()
    }

    /// How the CPU of each round stands to that of another in the same round, in the middle.
    fn cpu_to(&self, base: &Series) -> f64 {
        let pairs = self.rounds.iter().zip(&base.rounds);
        Spread::of(pairs.map(|(own, base)| own.cpu_us / base.cpu_us)).middle
    }
}

/// Requests of each connection that do not count, at the beginning of each round at a rate: of the
/// first ones the caches know nothing any more, and the queue they make must have passed.
const RETURNING: usize = 5;
/// Bytes of a line in an access log, at the most.
const LINE: usize = 512;
/// From the last answer of a round until what was logged is written.
const WRITTEN: Duration = Duration::from_millis(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_makes_both_slow_is_no_difference() {
        let of = |cpu: [f64; 3]| {
            let round = |cpu_us| Round { cpu_us, ..Round::of(&Outcome::default(), 0.0) };
            Series { name: String::new(), rounds: cpu.map(round).into() }
        };
        let (base, own) = (of([10.0, 30.0, 11.0]), of([11.0, 33.0, 12.1]));
        assert!((own.cpu_to(&base) - 1.1).abs() < 1e-9);
    }
}
