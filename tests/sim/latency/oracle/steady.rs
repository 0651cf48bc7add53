//! A busy rule in its first minute, with two equal regions. Its requests should stay in the near one.

use std::ops::Range;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_test_support::seeds;

use super::draw_pause_ms;
use super::world::{Answer, Condition, Pod, Policy, Request, Setup, World};
use crate::latency::findings::Findings;
use crate::latency::traffic::Service;

const RUN_MS: f64 = 48_000.0;

/// `mean_ms` draws the mean of the next request's kind.
fn run(
    rate: f64,
    mean_ms: fn(&mut ChaCha8Rng) -> f64,
    pauses_ms: &[(f64, f64)],
    seed: u64,
) -> Vec<Answer> {
    let pod = |at: usize| Pod {
        region: at / 3,
        round_trip_ms: [0.5, 25.0][at / 3],
        workers: 1_000,
        pauses_ms: pauses_ms.into(),
        ..Pod::default()
    };
    let setup = Setup { pods: (0..6).map(pod).collect(), ..Setup::default() };
    let mut world = World::new(setup, &|_, _| Condition::USUAL, Policy::Latency, seed);
    let (node, clients) = (world.add_node(1), &mut ChaCha8Rng::seed_from_u64(seed));

    while world.now_ms < RUN_MS {
        let work_ms = Service::LogNormal { mean: mean_ms(clients), sigma: 0.3 }.draw(clients);
        world.request(Request { node, work_ms, is_measured: true, ..Request::default() });
        world.wait_until(world.now_ms + draw_pause_ms(rate, clients));
    }
    world.answers()
}

/// 1 if more than this share of the requests in a period have left the region, and otherwise 0.
fn has_moved(answers: &[Answer], period_ms: Range<f64>, share: f64) -> f64 {
    let within = answers.iter().filter(|answer| period_ms.contains(&answer.begun_ms));
    let left = within.clone().filter(|answer| answer.has_left).count();
    f64::from(left as f64 > share * within.count() as f64)
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_traffic_is_back_four_seconds_after_a_pause_of_all_regions() {
    let situations = [(25.0, 700.0), (25.0, 450.0), (10.0, 1_000.0), (100.0, 500.0)];
    let moves = situations.into_iter().flat_map(|(rate, lasting_ms)| {
        let pauses = [16_000.0, 32_000.0].map(|start| (start, start + lasting_ms));
        seeds(100, 200).flat_map(move |seed| {
            let answers = run(rate, |_| 200.0, &pauses, seed);
            pauses.map(|(start, end)| has_moved(&answers, end + 4e3..start + 16e3, 0.2))
        })
    });

    let mut findings = Findings::default();
    findings.require("pauses that move the traffic", moves, 0.0..0.01);
    findings.assert_none();
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_reports_rarely_move_a_tenth_of_the_requests() {
    let mean_ms = |rng: &mut ChaCha8Rng| if rng.random_bool(0.1) { 1_500.0 } else { 50.0 };
    let moves =
        seeds(400, 800).map(|seed| has_moved(&run(30.0, mean_ms, &[], seed), 15e3..RUN_MS, 0.1));

    let mut findings = Findings::default();
    findings.require("rules that move", moves, 0.0..0.04);
    findings.assert_none();
}
