//! A region hangs in a random workload of pages and reports.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_test_support::seeds;

use super::node::Policy;
use super::simulation::Simulation;
use super::traffic::{Service, Traffic};

/// Up to a fifth of the requests are reports, and the node has at least 20 a second.
fn simulation(seed: u64) -> Simulation {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let reports = rng.random_range(0.0..0.2);
    let mut spread = |least: f64, most: f64| rng.random_range(least.ln()..most.ln()).exp();
    let report_ms = spread(1_000.0, 20_000.0);
    let traffic = Traffic {
        others: Some((reports, Service::LogNormal { mean: report_ms, sigma: 0.2 })),
        client_timeout: Some(Duration::from_secs_f64(spread(2.0, 20.0) * report_ms / 1e3)),
        ..Traffic::of(Service::LogNormal { mean: spread(5.0, 500.0), sigma: spread(0.1, 0.8) })
    };
    let distances = [0.5, spread(15.0, 120.0)];
    let pods = spread(1.0, 13.0) as usize;
    let mut sim =
        Simulation::regions(Policy::Latency, &distances, pods, traffic, spread(20.0, 200.0), seed);
    sim.targets.iter_mut().for_each(|pod| pod.servers = 2_000);
    sim
}

#[test]
fn hung_region_loses_most_traffic_within_three_seconds() {
    let mut wrong = Vec::new();
    let mut shares = Vec::new();

    for seed in seeds(4, 1_000) {
        let mut sim = simulation(seed);
        sim.run(40.0);
        let before = sim.region_share(0, 10.0);

        sim.targets.iter_mut().for_each(|pod| pod.hanging = pod.region == 0);
        sim.run(3.0);
        let during = [5.0, 15.0].map(|seconds| sim.region_share(0, seconds));

        sim.targets.iter_mut().for_each(|pod| pod.hanging = false);
        sim.run(15.0);
        shares.push([before, during[0], sim.region_share(0, 10.0)]);

        assert!(during[1] <= 0.1, "seed {seed}: {during:?} stay");
        if during[0] > 0.1 {
            let Simulation { per_second, traffic, targets, .. } = sim;
            wrong.push(format!(
                "seed {seed}: {during:.2?} stay of {per_second:.0}/s, {} pods, {traffic:.2?}",
                targets.len()
            ));
        }
    }

    let mean = |at: usize| shares.iter().map(|one| one[at]).sum::<f64>() / shares.len() as f64;
    let [before, during, after] = [0, 1, 2].map(mean);
    println!("the region has {before:.3} before, {during:.3} during and {after:.3} after the hang");
    // In about one workload of 200, a part of the traffic returns for a second.
    assert!(wrong.len() * 100 <= 3 * shares.len(), "{}", wrong.join("\n"));
    assert!(before > 0.85 && after > 0.85, "reports alone move little: {before}, {after}");
}
