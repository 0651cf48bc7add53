//! Purges reach every node, and no request gets a response that its node has purged.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::protocol::purge::{PurgePositions, PurgeScope};
use tradewind_replication::purges::logs::{PurgeLogs, RETAINED_BYTES};

use super::caches::{Mechanism, PAGES, purge_of};
use super::seed;
use super::simulation::{MS, Options, SECOND, SimulatedFleet};

fn started(options: Options, seed: u64) -> SimulatedFleet {
    let mut sim = SimulatedFleet::new(options, seed);
    sim.put("shop", "1");
    sim.start_all();
    sim.run(SECOND * 3);
    sim
}

/// Cuts a node off from the orchestrator and from all other nodes.
fn isolate(sim: &mut SimulatedFleet, index: usize) {
    for other in 0..sim.nodes.len() {
        sim.faults.cuts.extend([(index, other), (other, index)]);
    }
    sim.faults.black_holes.insert(index);
    sim.faults.no_stream.insert(index);
}

fn heal(sim: &mut SimulatedFleet) {
    sim.faults = Default::default();
    sim.purging.loss = 0.0;
}

fn converges(sim: &mut SimulatedFleet, within: Duration) -> bool {
    let has_all = |sim: &SimulatedFleet| sim.all_have_purges(sim.purging.logs.positions());
    sim.run_until(within, has_all).is_some()
}

fn inject_fault_or_purge(sim: &mut SimulatedFleet, rng: &mut ChaCha8Rng, backup: &mut PurgeLogs) {
    let (node, page) = (rng.random_range(0..sim.nodes.len()), rng.random_range(0..PAGES));
    match rng.random_range(0..100u32) {
        0..30 if sim.authority.up => sim.purge_page(page),
        30..36 => sim.purge_page_at(node, page),
        36 if sim.nodes[node].engine.is_some() => sim.crash(node),
        37..45 if sim.nodes[node].engine.is_none() => sim.start(node),
        45 => isolate(sim, node),
        46 => {
            sim.faults.cuts.clear();
            sim.faults.black_holes.clear();
            sim.faults.no_stream.clear();
        }
        47 => *backup = sim.purging.logs.clone(),
        48 => sim.restart_purge_log(backup.clone()),
        49 => sim.restart_purge_log(sim.purging.logs.clone()),
        50 => sim.set_authority(false),
        51..55 => sim.authority.up = true,
        _ => {}
    }
}

/// Requests and purges among restarts, restored disks, partitions and lost messages.
fn chaos(seed: u64, steps: u32, disabled: Option<Mechanism>) -> SimulatedFleet {
    let mut sim = started(Options { nodes: 8, ..Options::default() }, seed);
    let (mut rng, mut backup) = (ChaCha8Rng::seed_from_u64(seed ^ 0x5eed), PurgeLogs::default());
    sim.purging.disabled = disabled;
    sim.purging.loss = 0.1;
    sim.faults.loss = 0.1;
    for _ in 0..steps {
        inject_fault_or_purge(&mut sim, &mut rng, &mut backup);
        for _ in 0..8 {
            sim.request(rng.random_range(0..8), rng.random_range(0..PAGES));
        }
        sim.run(MS * rng.random_range(5..100));
    }
    sim
}

fn run_and_check_purges(seed: u64, steps: u32) -> SimulatedFleet {
    let mut sim = chaos(seed, steps, None);
    assert_eq!(sim.purging.origin.violations, 0);
    heal(&mut sim);
    sim.authority.up = true;
    for index in 0..sim.nodes.len() {
        if sim.nodes[index].engine.is_none() {
            sim.start(index);
        }
    }
    let has_same = |sim: &SimulatedFleet| {
        let own = sim.purging.logs.positions();
        sim.all_have_purges(own) && sim.purging.caches[&0].positions == *own
    };
    assert!(sim.run_until(SECOND * 60, has_same).is_some(), "all positions become equal");
    sim
}

#[test]
fn purged_responses_are_never_served() {
    let sims = [1, 2, 3].map(|usual| run_and_check_purges(seed(usual), 500));
    let sum = |count: fn(&SimulatedFleet) -> u64| sims.iter().map(count).sum::<u64>();
    assert!(sum(|sim| sim.purging.origin.hits) > 1_000, "the caches were used");
    assert!(sum(|sim| sim.purging.origin.joined) > 0, "requests joined fetches");
    assert!(sum(|sim| sim.purging.lost) > 0, "batches were lost");
    assert!(sum(|sim| sim.purging.emptied) > 0, "there were gaps");
    assert!(sum(|sim| sim.counts.crashes) > 0, "nodes crashed");
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_purged_responses_are_never_served_across_many_seeds() {
    for usual in 100..300 {
        run_and_check_purges(seed(usual), 1_000);
    }
}

#[test]
fn disabling_any_purge_safeguard_serves_purged_responses() {
    use Mechanism::{CheckOfWaiters, Emptying, NewLogIds, StampsAtTheBeginning};
    for mechanism in [StampsAtTheBeginning, CheckOfWaiters, Emptying, NewLogIds] {
        let breaks = |seed| chaos(seed, 300, Some(mechanism)).purging.origin.violations > 0;
        assert!((1..20).any(breaks), "the simulation does not notice the lack of {mechanism:?}");
    }
}

#[test]
fn reconnected_node_clears_cache_only_if_missed_purges_expired() {
    for (megabytes, expected) in [(1, 0), (17, 1)] {
        let mut sim = started(Options { nodes: 3, ..Options::default() }, seed(4));
        sim.request(0, 0);

        isolate(&mut sim, 0);
        sim.purge_page(0);
        for _ in 0..megabytes * 4 {
            sim.purge(vec![purge_of(PurgeScope::Tag("x".repeat(16 << 10))); 16], None);
            sim.run(MS * 50);
        }
        sim.run(SECOND);
        assert!(sim.purging.caches[&0].positions.is_empty(), "the node was cut off");

        heal(&mut sim);
        assert!(converges(&mut sim, SECOND * 60));
        sim.request(0, 0);

        let purging = &sim.purging;
        assert_eq!((purging.emptied, purging.origin.hits), (expected, 0), "{megabytes} MiB");
        assert!(purging.logs.bytes() <= RETAINED_BYTES);
    }
}

#[test]
fn local_purge_spreads_by_gossip_during_orchestrator_outage() {
    for orchestrators in [0, 1] {
        let mut sim = started(Options { orchestrators, ..Options::default() }, seed(5));
        sim.set_authority(false);
        sim.run(SECOND * 10);
        sim.purge_page_at(7, 0);
        let issued = sim.purging.caches[&7].positions.clone();
        assert_eq!(issued.len(), 1);
        assert!(sim.run_until(SECOND * 2, |sim| sim.all_have_purges(&issued)).is_some());
        assert_eq!(sim.purging.emptied, 0);
        sim.set_authority(true);
        sim.run(SECOND * 8);
        assert_eq!(sim.purging.logs.positions().includes(&issued), orchestrators == 1);
    }
}

#[test]
fn node_detects_isolation_after_ten_seconds_without_contact() {
    let mut sim = started(Options { nodes: 6, ..Options::default() }, seed(7));
    let alone = |sim: &SimulatedFleet| -> Vec<usize> {
        (0..6).filter(|index| sim.purging.caches[index].is_alone).collect()
    };

    isolate(&mut sim, 2);
    sim.set_authority(false);
    assert_eq!(sim.run_until(SECOND * 9, |sim| !alone(sim).is_empty()), None);
    sim.run(SECOND * 5);
    assert_eq!(sim.run_until(SECOND * 30, |sim| alone(sim) != [2]), None);

    heal(&mut sim);
    sim.set_authority(true);
    assert!(sim.run_until(SECOND * 10, |sim| alone(sim).is_empty()).is_some());
}

#[test]
fn single_node_fleet_is_never_considered_isolated() {
    let single = Options { nodes: 1, orchestrators: 0, seeds_per_node: 0, ..Options::default() };
    let mut sim = started(single, seed(7));

    sim.run(SECOND * 30);

    assert!(!sim.purging.caches[&0].is_alone, "no purge can be issued elsewhere");
}

/// The 99th percentile of the time from a request to a cache, at 100 purges a second. The twelve cities
/// are up to 182 ms of round trip away from the orchestrator.
fn p99_of_purges(nodes: usize) -> Duration {
    let mut sim = started(Options { nodes, cities: 12, ..Options::default() }, seed(8));
    let revision = sim.authority.ledger().position();
    for number in 0..100 {
        sim.purge_page(number % PAGES);
        sim.run(MS * 10);
    }
    assert!(converges(&mut sim, SECOND));
    sim.run(SECOND);
    assert_eq!(sim.authority.ledger().position(), revision);
    let batches = sim.purging.logs.after(&PurgePositions::default()).count();
    assert!(batches <= 21, "{batches} batches in a second");
    let mut latencies = std::mem::take(&mut sim.purging.latencies);
    assert_eq!(latencies.len(), 100 * nodes);
    latencies.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| latencies[latencies.len() * percent / 100]);
    println!("{nodes} nodes: p50 {p50:?}, p99 {p99:?}");
    p99
}

#[test]
fn purge_reaches_48_nodes_within_150_ms() {
    assert!(p99_of_purges(48) <= MS * 150);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_purge_reaches_1000_nodes_within_150_ms() {
    assert!(p99_of_purges(1_000) <= MS * 150);
}
