//! Sends rounds of requests to several proxies, in turn or together, and prints the results.
//!
//! The order changes in each round, so that no proxy always follows the same predecessor. The table
//! shows the median, minimum and maximum of the rounds. For CPU time it also shows the median of
//! the per-round ratios, which cancels out temporary slowdowns of the machine.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::Handle;
use tradewind_client::output::say;

use super::contenders::Contender;
use super::statistics::{MedianRange, pooled, quantile};
use crate::lab::load::{AnyError, Arrivals, LoadProfile, LoadResults};

pub(super) struct RoundsPlan {
    /// The runtime on which the clients run.
    pub(super) clients: Handle,
    pub(super) rounds: usize,
    /// Whether all proxies are measured at the same time, on a shared CPU.
    pub(super) together: bool,
    /// The directory of the access logs, if logging is part of the measurement.
    pub(super) logs: Option<PathBuf>,
    /// The requests of a round.
    pub(super) load: LoadProfile,
}

/// The rounds of one proxy.
pub(super) struct ProxySeries {
    pub(super) name: String,
    rounds: Vec<RoundResults>,
}

struct RoundResults {
    cpu_us: f64,
    per_second: f64,
    errors: usize,
    /// The request latencies in milliseconds, sorted.
    times: Vec<f64>,
}

impl RoundsPlan {
    /// Sends `load` to one proxy.
    pub(super) async fn measure(
        &self,
        who: &Contender,
        load: LoadProfile,
    ) -> Result<LoadResults, AnyError> {
        Ok(who.send(load, &self.clients).await??)
    }

    /// Returns the load of a round. Round 0 is a short warm-up.
    ///
    /// A round continues the sequence of requests instead of repeating it, because the previous
    /// round's requests may still be in a cache.
    fn round(&self, number: usize) -> LoadProfile {
        let LoadProfile { arrivals, requests, .. } = self.load;
        let arrivals = match arrivals {
            Arrivals::Random(rate, seed) => Arrivals::Random(rate, seed + number as u64),
            same => same,
        };

        let first = number * requests;
        let requests = if number == 0 { requests / 10 + 1 } else { requests };
        LoadProfile { arrivals, requests, first, ..self.load.clone() }
    }
}

/// Runs all rounds, and appends the results of each contender to its series in `all`.
pub(super) async fn run(
    contenders: &[Contender],
    plan: &RoundsPlan,
    all: &mut Vec<ProxySeries>,
) -> Result<(), AnyError> {
    let count = contenders.len();
    if all.is_empty() {
        let names = contenders.iter().map(|it| it.name.clone());
        all.extend(names.map(|name| ProxySeries { name, rounds: Vec::new() }));
    }

    for number in 0..=plan.rounds {
        // Decide who runs when. Every other round reverses the order, so that each proxy follows
        // both of its neighbours equally often.
        let turn = |turn| (number + if number % 2 == 0 { turn } else { count - 1 - turn }) % count;
        let groups: Vec<Vec<usize>> = if plan.together {
            vec![(0..count).collect()]
        } else {
            (0..count).map(|at| vec![turn(at)]).collect()
        };

        for group in groups {
            if plan.load.on_time {
                // Warm the proxy up, because other proxies have just used the CPU and its caches.
                let requests = WARM_UP_REQUESTS * plan.load.connections;
                plan.measure(&contenders[group[0]], LoadProfile { requests, ..plan.round(0) })
                    .await?;
            }

            if let Some(logs) = &plan.logs {
                // This touches the memory for the logs in advance, because a hypervisor is slow to
                // provide memory that was not used recently.
                let file = logs.join("at-hand");
                std::fs::write(&file, vec![0; count * plan.load.requests * MAX_LOG_LINE_BYTES])?;
                std::fs::remove_file(&file)?;
            }

            // Send the round to all proxies of the group at once.
            let cpu = |which: &usize| contenders[*which].peer.process.cpu_seconds();
            let before: Vec<f64> = group.iter().map(cpu).collect();
            let begin = |which: &usize| contenders[*which].send(plan.round(number), &plan.clients);
            let mut outcomes = Vec::new();
            for running in group.iter().map(begin).collect::<Vec<_>>() {
                outcomes.push(running.await??);
            }
            if plan.logs.is_some() {
                tokio::time::sleep(LOG_FLUSH_DELAY).await;
            }

            // Record the results, except those of the warm-up round.
            for ((which, before), outcome) in group.iter().zip(before).zip(outcomes) {
                if number > 0 {
                    all[*which].rounds.push(RoundResults::of(&outcome, cpu(which) - before));
                }
            }
        }
    }

    Ok(())
}

impl RoundResults {
    fn of(outcome: &LoadResults, cpu: f64) -> RoundResults {
        let times = outcome.times();
        RoundResults {
            cpu_us: cpu * 1e6 / times.len().max(1) as f64,
            per_second: outcome.per_second(),
            errors: outcome.errors(),
            times,
        }
    }
}

/// Prints the table, with ratios to the series named `base`. If `upload` is not 0, it is the bytes
/// per request, and CPU time is shown per gigabyte.
pub(super) fn print(all: &[ProxySeries], base: &str, upload: usize) {
    let (unit, scale, digits) = match upload {
        0 => ("CPU us/request", 1.0, 1),
        bytes => ("CPU s/GB", 1e3 / bytes as f64, 3),
    };
    let times = format!("{:>25} {:>25} {:>25}", "p50 ms", "p99 ms", "p99.9 ms");
    say!("{:22} {unit:>25} {:>9} requests/s {times}  errors", "", format!("to {base}"));

    // Print a row for each proxy, with the median and the range of its rounds.
    let base = all.iter().find(|series| series.name == base);
    for series in all {
        let of =
            |value: &dyn Fn(&RoundResults) -> f64| MedianRange::of(series.rounds.iter().map(value));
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

    // Add the tail latencies of all rounds together.
    for series in all {
        let times = pooled(series.rounds.iter().map(|round| round.times.as_slice()));
        let [p99, p999] = [0.99, 0.999].map(|share| quantile(&times, share));
        say!("{:22} all rounds combined: p99 {p99:.3} ms, p99.9 {p999:.3} ms", series.name);
    }
}

impl ProxySeries {
    /// The entry of this series in the `--json` file, which `benches/charts.py` reads.
    pub(super) fn to_json(&self) -> Value {
        let cpu_us: Vec<f64> = self.rounds.iter().map(|round| round.cpu_us).collect();
        json!({ "name": self.name, "cpuUs": cpu_us, "errors": self.errors() })
    }

    fn errors(&self) -> usize {
        self.rounds.iter().map(|round| round.errors).sum()
    }

    /// The median ratio of this series' CPU time to that of `base` in the same round.
    fn cpu_to(&self, base: &ProxySeries) -> f64 {
        let pairs = self.rounds.iter().zip(&base.rounds);
        MedianRange::of(pairs.map(|(own, base)| own.cpu_us / base.cpu_us)).middle
    }
}

/// The unmeasured requests per connection before each fixed-rate round. They warm the caches, and
/// let the resulting queue drain.
const WARM_UP_REQUESTS: usize = 5;
const MAX_LOG_LINE_BYTES: usize = 512;
/// How long to wait after a round until the access logs are written.
const LOG_FLUSH_DELAY: Duration = Duration::from_millis(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ratio_cancels_out_shared_slowdown() {
        let of = |cpu: [f64; 3]| {
            let round =
                |cpu_us| RoundResults { cpu_us, ..RoundResults::of(&LoadResults::default(), 0.0) };
            ProxySeries { name: String::new(), rounds: cpu.map(round).into() }
        };
        let (base, own) = (of([10.0, 30.0, 11.0]), of([11.0, 33.0, 12.1]));
        assert!((own.cpu_to(&base) - 1.1).abs() < 1e-9);
    }
}
