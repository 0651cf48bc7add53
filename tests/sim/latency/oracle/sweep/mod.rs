//! Pods of different speeds, in one rule or in many. Connections open at once.

mod clients;
mod situations;

use self::situations::Situation;
use super::world::Policy;
use super::{mean_ms, mean_regret};
use crate::latency::findings::seeds;

/// The requests per second of each node and rule, with the highest regret that `guarantees.md` allows.
const PROMISED_REGRETS: [(f64, f64); 6] =
    [(0.01, 0.2), (0.1, 0.16), (1.0, 0.14), (10.0, 0.09), (100.0, 0.09), (1_000.0, 0.1)];

/// The regret of one situation with this many nodes, over `runs` seeds.
fn regret_with(situation: &Situation, rate: f64, nodes: usize, runs: usize) -> f64 {
    let [ours, ideal] = [Policy::Latency, Policy::Oracle].map(|policy| {
        let run = |seed| situation.run(policy, rate, nodes, seed);
        mean_ms(&Vec::from_iter(seeds().take(runs).flat_map(run)))
    });
    ours / ideal - 1.0
}

/// The mean of the regrets with one node and with ten. Only small runs are repeated.
fn regret(situation: &Situation, rate: f64) -> f64 {
    let runs = if rate >= 1_000.0 || situation.busy_rule > 0.0 { 1 } else { 5 };
    (regret_with(situation, rate, 1, runs) + regret_with(situation, rate, 10, 1)) / 2.0
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_mean_latency_is_close_to_oracle_at_every_rate() {
    let mut misses = Vec::new();
    for (rate, promised) in PROMISED_REGRETS {
        let mut regrets = Vec::new();
        for situation in situations::all().iter().filter(|it| it.rules == 1 || rate <= 1.0) {
            let regret = regret(situation, rate);
            println!("{rate}/s, {}: {:.0} %", situation.name, 100.0 * regret);
            regrets.push(regret);
        }

        let regret = mean_regret(regrets.into_iter());
        println!("{rate}/s, geometric mean: {:.1} %", 100.0 * regret);
        // The promise is in whole percents, and other seeds change the result by a few tenths.
        misses.extend((regret >= promised + 0.005).then_some((rate, regret)));
    }

    assert_eq!(misses, []);
}

#[test]
fn low_traffic_rule_avoids_slow_target() {
    for name in ["1of2-50x", "1of4-5x", "1of16-2x"] {
        for rate in [0.01, 1.0] {
            let regret = regret_with(&situations::named(name), rate, 1, 16);

            assert!(regret < 0.2, "{name} at {rate}/s: {regret:.2}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn new_rules_leave_slow_region_together() {
    for rate in [0.01, 1.0] {
        let regret = regret_with(&situations::named("30-rules-region"), rate, 1, 5);

        assert!(regret < 0.6, "{rate}/s: {regret:.2}");
    }
}
