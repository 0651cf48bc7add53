//! Tests that rules reach every node: through the stream, from peers, from disk and as overrides.

use std::ops::Range;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::protocol::follow::FeedState;
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::config::Topology;
use tradewind_replication::effects::Event;
use tradewind_test_support::sized;

use super::authority::Authority;
use super::seed;
use super::simulation::{MS, Options, SECOND, SimulatedFleet, address, override_write};

fn fleet(nodes: usize, usual: u64) -> SimulatedFleet {
    let options = Options { nodes, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(usual));
    sim.put("first", "1");
    sim.start_all();
    sim.run(SECOND * 5);
    sim
}

#[test]
#[ignore = "slow"]
fn commits_reach_200_nodes_within_120_ms() {
    let mut sim = fleet(200, 1);

    let mut last = sim.put("a", "1");
    for number in 0..20 {
        sim.run(MS * 50);
        last = sim.put(&format!("r{number}"), "x");
        if number % 5 == 4 {
            last = sim.retire(&format!("r{}", number - 1));
        }
    }
    let took = sim.run_until(SECOND * 2, |sim| sim.all_at(last));

    assert!(took.is_some(), "not everybody arrived");
    assert!(took.unwrap() < MS * 120, "the stream takes a one-way trip: {took:?}");
    let live = sim.alive().filter(|(_, engine)| engine.status(sim.now).feed == FeedState::Live);
    assert_eq!(live.count(), 200);
}

#[test]
fn nodes_reconnect_within_two_seconds_after_orchestrator_outage() {
    let nodes = sized(30, 100);
    let mut sim = fleet(nodes, 31);
    sim.set_authority(false);
    sim.run(SECOND * 30);
    assert!(sim.authority.followers.is_empty(), "the orchestrator was away");
    sim.set_authority(true);
    let took = sim.run_until(SECOND * 2, |sim| sim.authority.followers.len() == nodes);
    assert!(took.is_some(), "{} are back", sim.authority.followers.len());
}

#[test]
#[ignore = "slow"]
fn override_written_during_outage_spreads_and_is_adopted() {
    let mut sim = fleet(60, 2);
    sim.set_authority(false);
    sim.run(SECOND * 5);
    let ticket =
        sim.write_at(7, vec![override_write("by-hand", "me"), override_write("first", "2")]);
    let took =
        sim.run_until(SECOND * 3, |sim| sim.all_have("by-hand", 1) && sim.all_have("first", 2));
    assert!(took.is_some_and(|took| took < SECOND), "took {took:?}");
    assert!(sim.answers[&ticket].is_ok());

    sim.set_authority(true);
    let healed = sim.run_until(SECOND * 30, |sim| {
        sim.all_equal() && sim.alive().all(|(_, e)| e.rule_set().overrides.is_empty())
    });
    assert!(healed.is_some(), "adopted and equal");
    let id = RuleId::parse("first").unwrap();
    let adopted = sim.authority.ledger().record(&id).unwrap();
    assert_eq!(adopted.version.get(), 2);
    assert_eq!(adopted.body.data().unwrap().as_ref(), b"2");
    assert!(sim.authority.conflicts.is_empty());
    sim.run(SECOND * 5);
    assert!(sim.alive().all(|(_, e)| e.stored_state().authored.is_empty()), "acknowledged");
}

#[test]
fn override_superseded_by_commit_is_recorded_as_conflict() {
    let mut sim = fleet(20, 3);
    for index in 0..10 {
        sim.faults.no_stream.insert(index);
        for other in 10..20 {
            sim.faults.cuts.insert((index, other));
            sim.faults.cuts.insert((other, index));
        }
    }
    sim.break_streams();
    sim.run(SECOND * 12);

    sim.write_at(3, vec![override_write("first", "hand")]);
    sim.put("first", "ledger");
    sim.run(SECOND * 5);

    sim.faults.no_stream.clear();
    sim.faults.cuts.clear();
    let healed = sim.run_until(SECOND * 30, |sim| sim.all_equal());
    assert!(healed.is_some());
    sim.run(SECOND * 10);

    assert!(sim.all_have("first", 2));
    let id = RuleId::parse("first").unwrap();
    assert_eq!(sim.authority.conflicts, vec![id]);
    assert!(sim.counts.lost > 0, "the partition was real");
}

#[test]
fn node_with_stalled_stream_gets_rules_from_peer() {
    let mut sim = fleet(30, 4);
    sim.faults.black_holes.insert(11);
    let last = sim.put("late", "1");
    let took = sim.run_until(SECOND * 10, |sim| sim.all_at(last));
    assert!(sim.counts.swallowed > 0, "the stream was silent");
    assert!(took.is_some_and(|took| took < SECOND * 5), "took {took:?}");
    sim.run(SECOND * 4);
    let lost = sim.nodes[11].told.iter().any(|(_, told)| *told == Event::Feed(FeedState::Lost));
    assert!(lost, "silence is noticed within three beacons");
}

#[test]
fn changes_are_gossiped_only_to_nodes_with_stalled_streams() {
    let mut sim = fleet(20, 32);
    sim.run(SECOND * 30);
    let before = sim.counts.digests;
    for number in 0..20 {
        sim.put("banner", &number.to_string());
        sim.run(MS * 500);
    }
    let digests = sim.counts.digests - before;
    assert!(digests < 20 * 20 / 2, "{digests} digests for 20 changes at 20 nodes");

    sim.faults.black_holes.insert(11);
    sim.run(SECOND * 5);
    for number in 0..20 {
        let last = sim.put("late", &number.to_string());
        let took = sim.run_until(SECOND, |sim| sim.all_at(last));
        assert!(took.is_some_and(|took| took < MS * 800), "change {number} took {took:?}");
    }
}

/// Runs for 30 s with a change every half second, and requires each of these nodes to be reported soon
/// after each change. Returns the highest number of indirect reports about one node.
fn indirect_reports_during_changes(
    sim: &mut SimulatedFleet,
    stalled: Range<usize>,
    within: Duration,
) -> usize {
    sim.faults.black_holes.extend(stalled.clone());
    sim.run(SECOND * 10);
    sim.counts.indirect_reports.clear();
    let mut changes = Vec::new();
    for number in 0..60 {
        changes.push((sim.now, sim.put("banner", &number.to_string())));
        sim.run(MS * 500);
    }
    sim.run(within);
    let indirect_reports = |sim: &SimulatedFleet, node: usize| {
        sim.counts.indirect_reports[&sim.nodes[node].config.node].clone()
    };
    for (node, (made, position)) in
        stalled.clone().flat_map(|n| changes.iter().map(move |c| (n, c)))
    {
        let first = indirect_reports(sim, node).into_iter().find(|(_, at)| at >= position);
        assert!(
            first.is_some_and(|(at, _)| at.since(*made) < within),
            "node {node}: {position:?} of {made:?}: {first:?}"
        );
    }
    let most = stalled.clone().map(|node| indirect_reports(sim, node).len()).max().unwrap();

    sim.run(SECOND * 30);
    for node in stalled {
        let last = indirect_reports(sim, node).last().unwrap().0;
        assert!(sim.now.since(last) < SECOND * 6, "node {node} is not reported while idle");
    }
    most
}

#[test]
#[ignore = "slow"]
fn stalled_node_is_reported_once_per_change() {
    let mut sim = fleet(20, 33);
    sim.run(SECOND * 30);
    let most = indirect_reports_during_changes(&mut sim, 4..20, SECOND * 3 / 2);
    assert!(most < 60 * 3 / 2, "{most} indirect reports for 60 changes");
}

#[test]
fn status_reports_are_relayed_through_chain_of_stalled_nodes() {
    let mut sim = SimulatedFleet::new(Options { nodes: 12, ..Options::default() }, seed(34));
    for (index, node) in sim.nodes.iter_mut().enumerate() {
        let beside = (0..12).filter(|other: &usize| other.abs_diff(index) == 1);
        node.config.topology = Topology::Fixed(beside.map(address).collect());
    }
    sim.put("first", "1");
    sim.start_all();
    sim.run(SECOND * 5);
    indirect_reports_during_changes(&mut sim, 1..12, SECOND * 3);
}

/// Twenty nodes without an orchestrator, which agree on 500 overrides.
fn outage(usual: u64) -> SimulatedFleet {
    let mut sim = fleet(20, usual);
    sim.set_authority(false);
    sim.write_at(0, (0..500).map(|it| override_write(&format!("rule-{it}"), "1")).collect());
    sim.run(SECOND * 30);
    assert!(have_equal_overrides(&sim, 500));
    sim.counts.marks = 0;
    sim
}

fn have_equal_overrides(sim: &SimulatedFleet, count: u64) -> bool {
    let mut all = sim.alive().map(|(_, engine)| engine.rule_set().overrides.summary());
    let first = all.next().unwrap();
    first.count == count && all.all(|summary| summary == first)
}

#[test]
#[ignore = "slow"]
fn announced_edits_do_not_trigger_full_override_exchange() {
    let mut sim = outage(35);
    for number in 0..20 {
        sim.write_at(number, vec![override_write(&format!("rule-{number}"), "2")]);
        sim.run(MS * 500);
    }
    sim.run(SECOND);
    assert!(have_equal_overrides(&sim, 500));
    assert!(sim.counts.marks < 20 * 20 * 8, "{} marks for 20 edits", sim.counts.marks);
}

#[test]
#[ignore = "slow"]
fn anti_entropy_recovers_edit_after_lost_announcement() {
    let mut sim = outage(36);
    sim.faults.cuts.extend((0..20).map(|to| (3, to)));
    sim.write_at(3, vec![override_write("rule-7", "2"), override_write("new", "1")]);
    // Wait for longer than a round trip, because a digest in flight delays the announcement.
    sim.run(MS * 500);
    sim.faults.cuts.clear();
    let took = sim.run_until(SECOND * 5, |sim| have_equal_overrides(sim, 501));
    assert!(took.is_some() && (1..200).contains(&sim.counts.marks), "{:?}", sim.counts.marks);
}

#[test]
fn wiped_node_recovers_rules_from_peers() {
    let mut sim = fleet(10, 5);
    sim.set_authority(false);
    sim.run(SECOND * 3);
    sim.crash(4);
    sim.wipe(4);
    sim.run(SECOND);
    sim.start(4);
    let position = sim.authority.ledger().position();
    let took = sim.run_until(SECOND * 5, |sim| sim.all_at(position));
    assert!(took.is_some_and(|took| took < SECOND * 2), "took {took:?}");
}

#[test]
fn fleet_converges_within_ten_seconds_after_partition_heals() {
    let mut sim = fleet(40, 6);
    for a in 0..20 {
        sim.faults.no_stream.insert(a);
        for b in 20..40 {
            sim.faults.cuts.insert((a, b));
            sim.faults.cuts.insert((b, a));
        }
    }
    sim.break_streams();

    for number in 0..10 {
        sim.put(&format!("p{number}"), "x");
        sim.run(SECOND);
    }
    let behind = sim
        .alive()
        .filter(|(i, _)| *i < 20)
        .filter(|(_, e)| e.status(sim.now).accepted < Some(sim.authority.ledger().position()));
    assert_eq!(behind.count(), 20, "the cut-off half is behind");

    sim.faults.cuts.clear();
    let position = sim.authority.ledger().position();
    let took = sim.run_until(SECOND * 20, |sim| sim.all_at(position));
    assert!(took.is_some_and(|took| took < SECOND * 10), "took {took:?}");
}

#[test]
fn orchestrator_recovers_rules_from_fleet_after_disk_loss() {
    let mut sim = fleet(20, 7);
    for number in 0..5 {
        sim.put(&format!("r{number}"), "x");
    }
    sim.run(SECOND * 3);

    sim.set_authority(false);
    sim.run(SECOND);
    let most =
        sim.alive().filter_map(|(_, e)| e.rule_set().ledger.clone()).max_by_key(|l| l.position());
    let before = most.clone().unwrap().live_count();

    let genesis = Authority::new(1).ledger().clone();
    sim.authority.restore(genesis, Some(Fence::LostStore));
    let wall = sim.wall();
    sim.authority.recover(&[most.unwrap()], wall).unwrap();
    sim.published();
    sim.set_authority(true);

    let position = sim.put("after", "1");
    assert_eq!(position.epoch.0, 2);
    let took = sim.run_until(SECOND * 30, |sim| sim.all_at(position));
    assert!(took.is_some(), "everybody follows the new epoch");
    assert_eq!(sim.authority.ledger().live_count(), before + 1);
}

#[test]
#[ignore = "slow"]
fn tampered_peer_responses_are_never_applied() {
    let mut sim = fleet(30, 8);
    for index in 0..15 {
        sim.faults.no_stream.insert(index);
    }
    sim.break_streams();
    sim.run(SECOND * 3);

    sim.faults.flips = 0.5;
    let mut last = sim.authority.ledger().position();
    for number in 0..20 {
        last = sim.put(&format!("p{number}"), "good");
        sim.run(MS * 700);
    }

    let poisoned = sim.alive().any(|(_, e)| super::checks::poisoned(e.rule_set()));
    assert!(!poisoned);
    assert!(sim.counts.flipped > 5, "answers were altered: {:?}", sim.counts);
    assert!(sim.counts.refused > 0);

    sim.faults.flips = 0.0;
    let took = sim.run_until(SECOND * 120, |sim| sim.all_at(last));
    assert!(took.is_some(), "honest answers get through in the end");
}

#[test]
fn overrides_propagate_in_fleet_without_orchestrator() {
    let options = Options { nodes: 25, orchestrators: 0, ..Options::default() };
    let mut sim = SimulatedFleet::new(options, seed(9));
    sim.start_all();
    sim.run(SECOND * 5);

    for number in 0..10 {
        sim.write_at(number * 2, vec![override_write(&format!("r{number}"), "x")]);
    }
    let took = sim
        .run_until(SECOND * 5, |sim| (0..10).all(|number| sim.all_have(&format!("r{number}"), 1)));
    assert!(took.is_some_and(|took| took < SECOND * 2), "took {took:?}");
    let took = sim.run_until(SECOND * 20, |sim| sim.all_equal());
    assert!(took.is_some());

    let calm: Duration = SECOND * 30;
    let before = sim.counts.clone();
    sim.run(calm);
    let digests = sim.counts.digests - before.digests;
    assert!(digests < 25 * 30, "a calm fleet is quiet: {digests} digests in {calm:?}");
    assert_eq!(sim.counts.pulls, before.pulls, "and pulls nothing");
}
