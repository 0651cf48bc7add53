//! Purges reach every node, and no request gets a response that its node has purged.

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_engine::purges::logs::{PurgeLogs, RETAINED_BYTES};
use tradewind_model::protocol::purge::{PurgePositions, PurgeScope};

use super::caches::{Mechanism, PAGES, purge_of};
use super::seed;
use super::world::{MS, Options, SECOND, World, index_of};

fn started(options: Options, seed: u64) -> World {
    let mut world = World::new(options, seed);
    world.put("shop", "1");
    world.start_all();
    world.run(SECOND * 3);
    world
}

/// Cuts a node off from the orchestrator and from all other nodes.
fn isolate(world: &mut World, index: usize) {
    for other in 0..world.nodes.len() {
        world.faults.cuts.extend([(index, other), (other, index)]);
    }
    world.faults.black_holes.insert(index);
    world.faults.no_stream.insert(index);
}

fn heal(world: &mut World) {
    world.faults = Default::default();
    world.purging.loss = 0.0;
}

fn converges(world: &mut World, within: Duration) -> bool {
    let has_all = |world: &World| world.all_have_purges(world.purging.logs.positions());
    world.run_until(within, has_all).is_some()
}

fn trouble(world: &mut World, rng: &mut ChaCha8Rng, backup: &mut PurgeLogs) {
    let (node, page) = (rng.random_range(0..world.nodes.len()), rng.random_range(0..PAGES));
    match rng.random_range(0..100u32) {
        0..30 if world.authority.up => world.purge_page(page),
        30..36 => world.purge_page_at(node, page),
        36 if world.nodes[node].engine.is_some() => world.crash(node),
        37..45 if world.nodes[node].engine.is_none() => world.start(node),
        45 => isolate(world, node),
        46 => {
            world.faults.cuts.clear();
            world.faults.black_holes.clear();
            world.faults.no_stream.clear();
        }
        47 => *backup = world.purging.logs.clone(),
        48 => world.restart_purge_log(backup.clone()),
        49 => world.restart_purge_log(world.purging.logs.clone()),
        50 => world.set_authority(false),
        51..55 => world.authority.up = true,
        _ => {}
    }
}

/// Requests and purges among restarts, restored disks, partitions and lost messages.
fn chaos(seed: u64, steps: u32, disabled: Option<Mechanism>) -> World {
    let mut world = started(Options { nodes: 8, ..Options::default() }, seed);
    let (mut rng, mut backup) = (ChaCha8Rng::seed_from_u64(seed ^ 0x5eed), PurgeLogs::default());
    world.purging.disabled = disabled;
    world.purging.loss = 0.1;
    world.faults.loss = 0.1;
    for _ in 0..steps {
        trouble(&mut world, &mut rng, &mut backup);
        for _ in 0..8 {
            world.request(rng.random_range(0..8), rng.random_range(0..PAGES));
        }
        world.run(MS * rng.random_range(5..100));
    }
    world
}

fn keeps_the_promise(seed: u64, steps: u32) -> World {
    let mut world = chaos(seed, steps, None);
    assert_eq!(world.purging.origin.violations, 0);
    heal(&mut world);
    world.authority.up = true;
    for index in 0..world.nodes.len() {
        if world.nodes[index].engine.is_none() {
            world.start(index);
        }
    }
    let has_same = |world: &World| {
        let own = world.purging.logs.positions();
        world.all_have_purges(own) && world.purging.caches[&0].positions == *own
    };
    assert!(world.run_until(SECOND * 60, has_same).is_some(), "all positions become equal");
    world
}

#[test]
fn no_request_gets_what_its_node_has_purged() {
    let worlds = [1, 2, 3].map(|usual| keeps_the_promise(seed(usual), 500));
    let sum = |count: fn(&World) -> u64| worlds.iter().map(count).sum::<u64>();
    assert!(sum(|world| world.purging.origin.hits) > 1_000, "the caches were used");
    assert!(sum(|world| world.purging.origin.joined) > 0, "requests joined fetches");
    assert!(sum(|world| world.purging.lost) > 0, "batches were lost");
    assert!(sum(|world| world.purging.emptied) > 0, "there were gaps");
    assert!(sum(|world| world.counts.crashes) > 0, "nodes crashed");
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_no_request_gets_what_its_node_has_purged_in_many_schedules() {
    for usual in 100..300 {
        keeps_the_promise(seed(usual), 1_000);
    }
}

#[test]
fn the_promise_breaks_without_any_one_of_its_mechanisms() {
    use Mechanism::{CheckOfWaiters, Emptying, NewLogIds, StampsAtTheBeginning};
    for mechanism in [StampsAtTheBeginning, CheckOfWaiters, Emptying, NewLogIds] {
        let breaks = |seed| chaos(seed, 300, Some(mechanism)).purging.origin.violations > 0;
        assert!((1..20).any(breaks), "the simulation does not notice the lack of {mechanism:?}");
    }
}

#[test]
fn a_node_that_was_away_empties_its_cache_only_if_the_batches_are_gone() {
    for (megabytes, expected) in [(1, 0), (17, 1)] {
        let mut world = started(Options { nodes: 3, ..Options::default() }, seed(4));
        world.request(0, 0);
        isolate(&mut world, 0);
        world.purge_page(0);
        for _ in 0..megabytes * 4 {
            world.purge(vec![purge_of(PurgeScope::Tag("x".repeat(16 << 10))); 16], None);
            world.run(MS * 50);
        }
        world.run(SECOND);
        assert!(world.purging.caches[&0].positions.is_empty(), "the node was cut off");
        heal(&mut world);
        assert!(converges(&mut world, SECOND * 60));
        world.request(0, 0);
        let purging = &world.purging;
        assert_eq!((purging.emptied, purging.origin.hits), (expected, 0), "{megabytes} MiB");
        assert!(purging.logs.bytes() <= RETAINED_BYTES);
    }
}

#[test]
fn a_purge_at_a_node_spreads_by_gossip_and_reaches_the_orchestrator_later() {
    for orchestrators in [0, 1] {
        let mut world = started(Options { orchestrators, ..Options::default() }, seed(5));
        world.set_authority(false);
        world.run(SECOND * 10);
        world.purge_page_at(7, 0);
        let issued = world.purging.caches[&7].positions.clone();
        assert_eq!(issued.len(), 1);
        assert!(world.run_until(SECOND * 2, |world| world.all_have_purges(&issued)).is_some());
        assert_eq!(world.purging.emptied, 0);
        world.set_authority(true);
        world.run(SECOND * 8);
        assert_eq!(world.purging.logs.positions().includes(&issued), orchestrators == 1);
    }
}

#[test]
fn nodes_keep_two_neighbours_that_carry_purges_among_earlier_releases() {
    let mut world = World::new(Options { nodes: 40, ..Options::default() }, seed(6));
    world.purging.older = (0..40).filter(|index| index % 10 != 0).collect();
    world.start_all();
    world.run(SECOND * 60);
    for index in [0, 10, 20, 30] {
        let neighbours = world.nodes[index].engine.as_ref().unwrap().neighbours();
        let carriers =
            neighbours.iter().filter(|one| index_of(one.card.address).is_multiple_of(10));
        assert!(carriers.count() >= 2, "node {index}");
    }
    world.set_authority(false);
    world.purge_page_at(0, 0);
    let issued = world.purging.caches[&0].positions.clone();
    assert!(world.run_until(SECOND * 5, |world| world.all_have_purges(&issued)).is_some());
}

#[test]
fn only_a_node_that_reaches_nobody_for_ten_seconds_is_alone() {
    let mut world = started(Options { nodes: 6, ..Options::default() }, seed(7));
    let alone = |world: &World| -> Vec<usize> {
        (0..6).filter(|index| world.purging.caches[index].is_alone).collect()
    };
    isolate(&mut world, 2);
    world.set_authority(false);
    assert_eq!(world.run_until(SECOND * 9, |world| !alone(world).is_empty()), None);
    world.run(SECOND * 5);
    assert_eq!(world.run_until(SECOND * 30, |world| alone(world) != [2]), None);
    heal(&mut world);
    world.set_authority(true);
    assert!(world.run_until(SECOND * 10, |world| alone(world).is_empty()).is_some());

    let single = Options { nodes: 1, orchestrators: 0, seeds_per_node: 0, ..Options::default() };
    let mut world = started(single, seed(7));
    world.run(SECOND * 30);
    assert!(!world.purging.caches[&0].is_alone, "no purge can be issued elsewhere");
}

/// The 99th percentile of the time from a request to a cache, at 100 purges a second. The twelve cities
/// are up to 182 ms of round trip away from the orchestrator.
fn p99_of_purges(nodes: usize) -> Duration {
    let mut world = started(Options { nodes, cities: 12, ..Options::default() }, seed(8));
    let revision = world.authority.ledger().position();
    for number in 0..100 {
        world.purge_page(number % PAGES);
        world.run(MS * 10);
    }
    assert!(converges(&mut world, SECOND));
    world.run(SECOND);
    assert_eq!(world.authority.ledger().position(), revision);
    let batches = world.purging.logs.after(&PurgePositions::default()).count();
    assert!(batches <= 21, "{batches} batches in a second");
    let mut latencies = std::mem::take(&mut world.purging.latencies);
    assert_eq!(latencies.len(), 100 * nodes);
    latencies.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| latencies[latencies.len() * percent / 100]);
    println!("{nodes} nodes: p50 {p50:?}, p99 {p99:?}");
    p99
}

#[test]
fn a_purge_reaches_48_nodes_within_150_ms() {
    assert!(p99_of_purges(48) <= MS * 150);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_a_purge_reaches_1_000_nodes_within_150_ms() {
    assert!(p99_of_purges(1_000) <= MS * 150);
}
