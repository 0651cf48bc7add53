//! Prints a table for each scenario, with the median and the range of the runs.

use clap::ValueEnum;
use serde_json::{Value, json};
use tradewind_client::output::{say, table};

use super::cold::{COLD_REQUESTS, Cold, RATE_SHARE};
use super::proxies::LatencyContender;
use super::scenario::{LEFT_SHARE, LatencyRun, Scenario};
use super::targets::InjectedFault;
use crate::lab::bench::statistics::{MedianRange, mean, standard_error};

/// Prints the table of one scenario. The first entry of `all` has the runs of Tradewind.
pub(super) fn scenario(
    scenario: Scenario,
    contenders: &[LatencyContender],
    all: &[Vec<LatencyRun>],
) {
    let has_fault = scenario.fault() != InjectedFault::None;
    let mut heading = vec![
        "PROXY",
        "MEAN MS",
        "P99 MS",
        "ERRORS OF ALL",
        "EXTRA REQUESTS %",
        "RUNS IN WHICH OURS IS BELOW",
    ];
    if scenario == Scenario::Mixed {
        heading.push("MEDIAN MS");
    }
    if has_fault {
        heading.extend(["SHARE %", "LEFT AFTER S", "BACK AFTER S"]);
    }

    let rows = contenders.iter().zip(all).map(|(contender, runs)| {
        let of = |metric: fn(&LatencyRun) -> f64| shown(runs.iter().map(metric), 1);
        let sum = |metric: fn(&LatencyRun) -> usize| runs.iter().map(metric).sum::<usize>();
        // Count the runs in which Tradewind had the lower value. Only simultaneous runs are
        // compared, because they suffer the same disturbances.
        let below = |metric: fn(&LatencyRun) -> f64| {
            all[0].iter().zip(runs).filter(|(ours, other)| metric(ours) < metric(other)).count()
        };

        let mut row = vec![
            contender.name().to_string(),
            of(|run| run.mean),
            of(|run| run.p99),
            format!("{} of {}", sum(|run| run.errors), sum(|run| run.requests)),
            of(|run| run.extra_share() * 100.0),
            format!("mean {}, p99 {}", below(|run| run.mean), below(|run| run.p99)),
        ];
        if scenario == Scenario::Mixed {
            row.push(of(|run| run.median));
        }
        if has_fault {
            row.extend([of(|run| run.before * 100.0), of(|run| run.left), of(|run| run.back)]);
        }
        row
    });

    say!("{}", table(&heading, rows.collect()));
    if has_fault {
        let left = LEFT_SHARE * 100.0;
        say!(
            "SHARE: traffic share before the fault; LEFT: time to drop below {left} %; BACK: time \
             to regain half of SHARE; inf: never"
        );
    }
}

/// Returns the results of one scenario as JSON: medians of the times and shares, and sums of the
/// counts.
pub(super) fn json(
    scenario: Scenario,
    contenders: &[LatencyContender],
    all: &[Vec<LatencyRun>],
) -> Value {
    let proxies = contenders.iter().zip(all).map(|(contender, runs)| {
        let median =
            |metric: fn(&LatencyRun) -> f64| MedianRange::of(runs.iter().map(metric)).middle;
        json!({
            "name": contender.name(),
            "meanMs": median(|run| run.mean),
            "p50Ms": median(|run| run.median),
            "p99Ms": median(|run| run.p99),
            "p99MsOfRuns": runs.iter().map(|run| run.p99).collect::<Vec<_>>(),
            "extraRequestShare": median(LatencyRun::extra_share),
            "requests": runs.iter().map(|run| run.requests).sum::<usize>(),
            "failures": runs.iter().map(|run| run.errors).sum::<usize>(),
        })
    });

    let description = scenario.to_possible_value().and_then(|it| Some(it.get_help()?.to_string()));
    json!({ "name": scenario.name(), "description": description, "proxies": proxies.collect::<Vec<_>>() })
}

/// Prints the table of the cold starts.
pub(super) fn cold(starts: &[Cold]) {
    let heading = ["PEER", "FIRST MS", "SETTLED MS", "RATIO", "MEAN RATIO", "ERRORS"];
    let rows = [("with", true), ("without", false)].map(|(name, with_peer)| {
        let some = || starts.iter().filter(|start| start.with_peer == with_peer);
        let ratios: Vec<f64> = some().map(|start| start.first / start.settled).collect();
        vec![
            name.to_string(),
            shown(some().map(|start| start.first), 1),
            shown(some().map(|start| start.settled), 1),
            shown(ratios.iter().copied(), 2),
            format!("{:.3} +- {:.3}", mean(&ratios), standard_error(&ratios)),
            some().map(|start| start.errors).sum::<usize>().to_string(),
        ]
    });

    say!("{}", table(&heading, rows.to_vec()));
    let share = RATE_SHARE * 100.0;
    say!(
        "FIRST: mean of the first {COLD_REQUESTS} requests, at {share} % of the traffic; RATIO: \
         FIRST relative to SETTLED"
    );
}

fn shown(values: impl Iterator<Item = f64>, digits: usize) -> String {
    MedianRange::of(values).shown(digits).trim().to_string()
}
