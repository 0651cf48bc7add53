//! One rule in situations from the operation of real services, at 0.1 to 1,000 requests a second.
//!
//! With `--nocapture`, the tests print the results for each situation and rate.

mod clients;
mod model;
mod situations;

use tradewind_test_support::{seed_or, seeds};

use self::clients::PERIODS;
use self::model::Situation;
use super::other_proxies::OtherProxy;
use super::world::Policy;
use super::{mean_ms, mean_regret};
use crate::latency::findings::Findings;

const RATES: [f64; 5] = [0.1, 1.0, 10.0, 100.0, 1_000.0];

/// How a policy compares with the oracle.
#[derive(Clone, Copy, Debug)]
struct Regrets {
    mean: f64,
    p99: f64,
    /// The share of requests that left their region, beyond those that the oracle sent away in the
    /// same period.
    needless: f64,
}

/// Returns the mean, p99, and for each period the share of all requests that left in it.
fn measure(situation: &Situation, policy: Policy, rate: f64, seed: u64) -> (f64, f64, Vec<f64>) {
    let runs = if rate <= 100.0 { 8 } else { 4 };
    let run = |offset| situation.run(policy, rate, seed.wrapping_add(offset));
    let mut answers = Vec::from_iter((0..runs).flat_map(run));

    let mut left = vec![0.0; PERIODS];
    for answer in answers.iter().filter(|answer| answer.has_left) {
        let period = answer.begun_ms / situation.run_ms(rate) * PERIODS as f64;
        left[period as usize] += 1.0 / answers.len() as f64;
    }

    let (mean, at) = (mean_ms(&answers), answers.len() * 99 / 100);
    (
        mean,
        answers.select_nth_unstable_by(at, |a, b| a.took_ms.total_cmp(&b.took_ms)).1.took_ms,
        left,
    )
}

impl Regrets {
    /// Returns the regrets of a situation at each of these `rates` that it allows.
    fn of(situation: &Situation, policy: Policy, rates: &[f64], seed: u64) -> Vec<Regrets> {
        let at_rate = |rate: &f64| {
            let [ours, ideal] =
                [policy, Policy::Oracle].map(|it| measure(situation, it, *rate, seed));
            let left = ours.2.iter().zip(&ideal.2).map(|(ours, ideal)| (ours - ideal).max(0.0));
            Regrets {
                mean: ours.0 / ideal.0 - 1.0,
                p99: ours.1 / ideal.1 - 1.0,
                needless: left.sum(),
            }
        };
        let all = Vec::from_iter(rates.iter().filter(|it| **it <= situation.max_rate).map(at_rate));
        println!("{:20}{}", situation.name, String::from_iter(all.iter().map(Regrets::cell)));
        all
    }

    fn average(all: &[Regrets]) -> Regrets {
        Regrets {
            mean: mean_regret(all.iter().map(|it| it.mean)),
            p99: mean_regret(all.iter().map(|it| it.p99)),
            needless: all.iter().map(|it| it.needless).sum::<f64>() / all.len() as f64,
        }
    }

    fn cell(&self) -> String {
        format!(
            "|{:6.1} {:4.0} {:4.1} ",
            100.0 * self.mean,
            100.0 * self.p99,
            100.0 * self.needless
        )
    }
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_real_services_are_close_to_oracle() {
    let seed = seed_or(0);
    let situations = situations::all();
    let all =
        Vec::from_iter(situations.iter().map(|it| Regrets::of(it, Policy::Latency, &RATES, seed)));
    let of = |name| &all[situations.iter().position(|it| it.name == name).unwrap()];

    let overall = Regrets::average(&all.concat());
    let bounds = [
        ("mean", overall.mean, 0.053),
        ("p99", overall.p99, 0.14),
        ("needless", overall.needless, 0.027),
        ("needless with reports", Regrets::average(of("reports")).needless, 0.045),
        ("needless with a heavy tail", Regrets::average(of("heavy-tail")).needless, 0.015),
        ("mean with restarts", Regrets::average(of("restarts")).mean, 0.03),
        ("mean with a far database", Regrets::average(&of("database-elsewhere")[..3]).mean, 0.15),
    ];
    for (what, measured, bound) in bounds {
        println!("{what}: {:.2} %, at most {:.1} %", 100.0 * measured, 100.0 * bound);
    }
    assert!(bounds.iter().all(|(_, measured, bound)| measured <= bound));
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_other_proxies_have_twice_the_regret() {
    let seed = seed_or(0);
    let regret = |policy| {
        let of = |situation| Regrets::of(&situation, policy, &RATES[1..4], seed);
        let overall = Regrets::average(&Vec::from_iter(situations::all().into_iter().flat_map(of)));
        println!("{policy:?}: {}", overall.cell());
        overall.mean
    };

    let ours = regret(Policy::Latency);
    for proxy in [OtherProxy::LocalLeastRequests, OtherProxy::LocalPeakEwma, OtherProxy::LeastTime]
    {
        assert!(regret(Policy::Other(proxy)) > 2.0 * ours, "{proxy:?}");
    }
}

#[test]
fn page_views_stay_in_their_region_after_restarts() {
    let restarts = situations::named("restarts");

    // Each measurement uses eight consecutive seeds.
    let needless = |seed| Regrets::of(&restarts, Policy::Latency, &[1.0], seed)[0].needless;

    let mut findings = Findings::default();
    findings.require("needless", seeds(16, 80).step_by(8).map(needless), 0.0..0.03);
    findings.assert_none();
}

#[test]
#[ignore = "slow"]
fn slow_request_in_a_burst_is_not_mistaken_for_a_queue() {
    let pages = situations::named("page-views");
    let left = |seed| {
        let answers = pages.run(Policy::Latency, 100.0, seed);
        answers.iter().filter(|answer| answer.has_left).count() as f64 / answers.len() as f64
    };

    let mut findings = Findings::default();
    findings.require("share that leaves", seeds(12, 60).map(left), 0.0..0.002);
    findings.assert_none();
}
