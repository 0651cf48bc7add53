//! Two regions add to one pool while the network between them, and to the orchestrator, is cut.
//!
//! Each region writes only its own pool rule, so no write can lose to another. A node must have the
//! current targets of its own region and the last known ones of the other.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_matching::pools::Pools;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::rule::pool::{Pool, PoolName};
use tradewind_model::rule::{Scheme, Target, TargetAddress};
use tradewind_test_support::seeds;

use super::simulation::{MS, Options, SECOND, SimulatedFleet, override_write};

const NODES: usize = 6;
const POOL_RULES: [&str; 2] = ["fra-pool", "iad-pool"];

fn target(host: &str) -> Target {
    Target::new(TargetAddress { scheme: Scheme::Http, host: host.to_owned(), port: 80, via: None })
}

/// The hosts in the pool at a node. The data of a pool rule is its only host here.
fn hosts(set: &RuleSet) -> Vec<String> {
    let name = PoolName::parse("shop").unwrap();
    let mut pools = Pools::default();
    let ids = set.ids().into_iter().filter(|id| POOL_RULES.contains(&id.as_str()));
    for serving in ids.filter_map(|id| set.serving(&id)) {
        let targets = vec![target(std::str::from_utf8(&serving.data).unwrap())];
        pools.set(&serving.id, Some(&Pool { name: name.clone(), targets }));
    }
    let targets = pools.sources(&name).flat_map(|(_, targets)| targets);
    targets.map(|target| target.address.host.clone()).collect()
}

/// Whether the nodes of each region have these hosts. Even nodes are in the first region.
fn regions_have(sim: &SimulatedFleet, expected: [[&str; 2]; 2]) -> bool {
    sim.alive().all(|(index, node)| hosts(node.rule_set()) == expected[index % 2])
}

fn run(seed: u64) {
    let options = Options { nodes: NODES, cities: 2, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x9001);
    sim.put("shop", "the route");
    sim.put(POOL_RULES[0], "fra-0");
    sim.put(POOL_RULES[1], "iad-0");
    sim.start_all();
    sim.run(SECOND * 10);
    assert!(regions_have(&sim, [["fra-0", "iad-0"]; 2]));

    sim.set_authority(false);
    let pairs = (0..NODES).flat_map(|one| (0..NODES).map(move |other| (one, other)));
    sim.faults.cuts = pairs.filter(|(one, other)| one % 2 != other % 2).collect();
    for step in 1..=9 {
        for (region, name) in ["fra", "iad"].into_iter().enumerate() {
            let write = override_write(POOL_RULES[region], &format!("{name}-{step}"));
            sim.write_at(region, vec![write]);
        }
        sim.run(MS * rng.random_range(20..800));
        let other = rng.random_range(2..NODES);
        sim.crash(other);
        sim.start(other);
    }
    let apart = [["fra-9", "iad-0"], ["fra-0", "iad-9"]];
    assert!(sim.run_until(SECOND * 60, |sim| regions_have(sim, apart)).is_some());

    sim.faults.cuts = BTreeSet::new();
    let joined = [["fra-9", "iad-9"]; 2];
    assert!(sim.run_until(SECOND * 120, |sim| regions_have(sim, joined)).is_some());

    sim.set_authority(true);
    let adopted = sim.run_until(SECOND * 120, |sim| {
        assert!(regions_have(sim, joined), "no earlier target comes back");
        sim.all_equal() && sim.alive().all(|(_, node)| node.rule_set().overrides.is_empty())
    });
    assert!(adopted.is_some() && sim.all_have("shop", 1), "the route has no new version");
}

#[test]
fn regions_update_shared_pool_independently_during_partition() {
    seeds(1, 4).for_each(run);
}
