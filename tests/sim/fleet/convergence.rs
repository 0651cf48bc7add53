//! Rules reach everybody: by the stream, by peers, from disks, as overrides.

use std::ops::Range;
use std::time::Duration;

use tradewind_engine::commits::fence::Fence;
use tradewind_engine::config::Topology;
use tradewind_engine::port::Event;
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::follow::FeedState;
use tradewind_test_support::sized;

use super::authority::Authority;
use super::seed;
use super::world::{MS, Options, SECOND, World, address, override_write};

fn fleet(nodes: usize, usual: u64) -> World {
    let options = Options { nodes, ..Options::default() };
    let mut world = World::new(options, seed(usual));
    world.put("first", "1");
    world.start_all();
    world.run(SECOND * 5);
    world
}

#[test]
#[ignore = "slow"]
fn two_hundred_nodes_follow_every_commit() {
    let mut world = fleet(200, 1);
    let mut last = world.put("a", "1");
    for number in 0..20 {
        world.run(MS * 50);
        last = world.put(&format!("r{number}"), "x");
        if number % 5 == 4 {
            last = world.retire(&format!("r{}", number - 1));
        }
    }
    let took = world.run_until(SECOND * 2, |world| world.all_at(last));
    assert!(took.is_some(), "not everybody arrived");
    assert!(took.unwrap() < MS * 120, "the stream takes a one-way trip: {took:?}");
    let live = world.alive().filter(|(_, engine)| engine.status(world.now).feed == FeedState::Live);
    assert_eq!(live.count(), 200);
}

#[test]
fn after_an_outage_of_30_s_all_nodes_follow_again_within_two_seconds() {
    let nodes = sized(30, 100);
    let mut world = fleet(nodes, 31);
    world.set_authority(false);
    world.run(SECOND * 30);
    assert!(world.authority.followers.is_empty(), "the orchestrator was away");
    world.set_authority(true);
    let took = world.run_until(SECOND * 2, |world| world.authority.followers.len() == nodes);
    assert!(took.is_some(), "{} are back", world.authority.followers.len());
}

#[test]
#[ignore = "slow"]
fn without_an_orchestrator_an_override_reaches_everybody_and_is_adopted_later() {
    let mut world = fleet(60, 2);
    world.set_authority(false);
    world.run(SECOND * 5);
    let ticket =
        world.write_at(7, vec![override_write("by-hand", "me"), override_write("first", "2")]);
    let took = world
        .run_until(SECOND * 3, |world| world.all_have("by-hand", 1) && world.all_have("first", 2));
    assert!(took.is_some_and(|took| took < SECOND), "took {took:?}");
    assert!(world.answers[&ticket].is_ok());

    world.set_authority(true);
    let healed = world.run_until(SECOND * 30, |world| {
        world.all_equal() && world.alive().all(|(_, e)| e.rule_set().overrides.is_empty())
    });
    assert!(healed.is_some(), "adopted and equal");
    let id = RuleId::parse("first").unwrap();
    let adopted = world.authority.ledger().record(&id).unwrap();
    assert_eq!(adopted.version.get(), 2);
    assert_eq!(adopted.body.data().unwrap().as_ref(), b"2");
    assert!(world.authority.conflicts.is_empty());
    world.run(SECOND * 5);
    assert!(world.alive().all(|(_, e)| e.stored_state().authored.is_empty()), "acknowledged");
}

#[test]
fn an_override_that_the_ledger_overtook_is_filed_as_a_conflict() {
    let mut world = fleet(20, 3);
    for index in 0..10 {
        world.faults.no_stream.insert(index);
        for other in 10..20 {
            world.faults.cuts.insert((index, other));
            world.faults.cuts.insert((other, index));
        }
    }
    world.break_streams();
    world.run(SECOND * 12);
    world.write_at(3, vec![override_write("first", "hand")]);
    world.put("first", "ledger");
    world.run(SECOND * 5);
    world.faults.no_stream.clear();
    world.faults.cuts.clear();
    let healed = world.run_until(SECOND * 30, |world| world.all_equal());
    assert!(healed.is_some());
    world.run(SECOND * 10);
    assert!(world.all_have("first", 2));
    let id = RuleId::parse("first").unwrap();
    assert_eq!(world.authority.conflicts, vec![id]);
    assert!(world.counts.lost > 0, "the partition was real");
}

#[test]
fn a_silent_stream_is_noticed_and_the_rule_comes_from_a_peer() {
    let mut world = fleet(30, 4);
    world.faults.black_holes.insert(11);
    let last = world.put("late", "1");
    let took = world.run_until(SECOND * 10, |world| world.all_at(last));
    assert!(world.counts.swallowed > 0, "the stream was silent");
    assert!(took.is_some_and(|took| took < SECOND * 5), "took {took:?}");
    world.run(SECOND * 4);
    let lost = world.nodes[11].told.iter().any(|(_, told)| *told == Event::Feed(FeedState::Lost));
    assert!(lost, "silence is noticed within three beacons");
}

#[test]
fn changes_are_announced_only_to_a_node_whose_stream_does_not_work() {
    let mut world = fleet(20, 32);
    world.run(SECOND * 30);
    let before = world.counts.digests;
    for number in 0..20 {
        world.put("banner", &number.to_string());
        world.run(MS * 500);
    }
    let digests = world.counts.digests - before;
    assert!(digests < 20 * 20 / 2, "{digests} digests for 20 changes at 20 nodes");

    world.faults.black_holes.insert(11);
    world.run(SECOND * 5);
    for number in 0..20 {
        let last = world.put("late", &number.to_string());
        let took = world.run_until(SECOND, |world| world.all_at(last));
        assert!(took.is_some_and(|took| took < MS * 800), "change {number} took {took:?}");
    }
}

/// Runs for 30 s with a change every half second, and requires each of these nodes to be reported soon
/// after each change. Returns the most sightings of one node.
fn sightings_during_changes(world: &mut World, stalled: Range<usize>, within: Duration) -> usize {
    world.faults.black_holes.extend(stalled.clone());
    world.run(SECOND * 10);
    world.counts.sighted.clear();
    let mut changes = Vec::new();
    for number in 0..60 {
        changes.push((world.now, world.put("banner", &number.to_string())));
        world.run(MS * 500);
    }
    world.run(within);
    let sighted =
        |world: &World, node: usize| world.counts.sighted[&world.nodes[node].config.node].clone();
    for (node, (made, position)) in
        stalled.clone().flat_map(|n| changes.iter().map(move |c| (n, c)))
    {
        let first = sighted(world, node).into_iter().find(|(_, at)| at >= position);
        assert!(
            first.is_some_and(|(at, _)| at.since(*made) < within),
            "node {node}: {position:?} of {made:?}: {first:?}"
        );
    }
    let most = stalled.clone().map(|node| sighted(world, node).len()).max().unwrap();

    world.run(SECOND * 30);
    for node in stalled {
        let last = sighted(world, node).last().unwrap().0;
        assert!(world.now.since(last) < SECOND * 6, "node {node} is not reported while idle");
    }
    most
}

#[test]
#[ignore = "slow"]
fn a_stalled_node_is_reported_once_for_each_change() {
    let mut world = fleet(20, 33);
    world.run(SECOND * 30);
    let most = sightings_during_changes(&mut world, 4..20, SECOND * 3 / 2);
    assert!(most < 60 * 3 / 2, "{most} sightings for 60 changes");
}

#[test]
fn sightings_travel_along_a_chain_of_stalled_nodes() {
    let mut world = World::new(Options { nodes: 12, ..Options::default() }, seed(34));
    for (index, node) in world.nodes.iter_mut().enumerate() {
        let beside = (0..12).filter(|other: &usize| other.abs_diff(index) == 1);
        node.config.topology = Topology::Fixed(beside.map(address).collect());
    }
    world.put("first", "1");
    world.start_all();
    world.run(SECOND * 5);
    sightings_during_changes(&mut world, 1..12, SECOND * 3);
}

/// Twenty nodes without an orchestrator, which agree on 500 overrides.
fn outage(usual: u64, earlier_release: &[usize]) -> World {
    let mut world = fleet(20, usual);
    world.faults.earlier_release.extend(earlier_release);
    world.set_authority(false);
    world.write_at(0, (0..500).map(|it| override_write(&format!("rule-{it}"), "1")).collect());
    world.run(SECOND * 30);
    assert!(have_equal_overrides(&world, 500));
    world.counts.marks = 0;
    world
}

fn have_equal_overrides(world: &World, count: u64) -> bool {
    let mut all = world.alive().map(|(_, engine)| engine.rule_set().overrides.summary());
    let first = all.next().unwrap();
    first.count == count && all.all(|summary| summary == first)
}

#[test]
#[ignore = "slow"]
fn edits_that_are_announced_cause_no_lists_of_overrides() {
    let mut world = outage(35, &[]);
    for number in 0..20 {
        world.write_at(number, vec![override_write(&format!("rule-{number}"), "2")]);
        world.run(MS * 500);
    }
    world.run(SECOND);
    assert!(have_equal_overrides(&world, 500));
    assert!(world.counts.marks < 20 * 20 * 8, "{} marks for 20 edits", world.counts.marks);
}

#[test]
#[ignore = "slow"]
fn an_edit_whose_announcements_were_lost_is_found_by_comparing() {
    for (earlier_release, most) in [(&[][..], 200), (&[3], 100_000)] {
        let mut world = outage(36, earlier_release);
        world.faults.cuts.extend((0..20).map(|to| (3, to)));
        world.write_at(3, vec![override_write("rule-7", "2"), override_write("new", "1")]);
        world.run(MS * 10);
        world.faults.cuts.clear();
        let took = world.run_until(SECOND * 5, |world| have_equal_overrides(world, 501));
        assert!(
            took.is_some() && (1..most).contains(&world.counts.marks),
            "{:?}",
            world.counts.marks
        );
    }
}

#[test]
fn an_empty_disk_learns_everything_from_one_peer() {
    let mut world = fleet(10, 5);
    world.set_authority(false);
    world.run(SECOND * 3);
    world.crash(4);
    world.wipe(4);
    world.run(SECOND);
    world.start(4);
    let position = world.authority.ledger().position();
    let took = world.run_until(SECOND * 5, |world| world.all_at(position));
    assert!(took.is_some_and(|took| took < SECOND * 2), "took {took:?}");
}

#[test]
fn a_partition_heals_to_equal_heads_within_ten_seconds() {
    let mut world = fleet(40, 6);
    for a in 0..20 {
        world.faults.no_stream.insert(a);
        for b in 20..40 {
            world.faults.cuts.insert((a, b));
            world.faults.cuts.insert((b, a));
        }
    }
    world.break_streams();
    for number in 0..10 {
        world.put(&format!("p{number}"), "x");
        world.run(SECOND);
    }
    let behind = world
        .alive()
        .filter(|(i, _)| *i < 20)
        .filter(|(_, e)| e.status(world.now).accepted < Some(world.authority.ledger().position()));
    assert_eq!(behind.count(), 20, "the cut-off half is behind");
    world.faults.cuts.clear();
    let position = world.authority.ledger().position();
    let took = world.run_until(SECOND * 20, |world| world.all_at(position));
    assert!(took.is_some_and(|took| took < SECOND * 10), "took {took:?}");
}

#[test]
fn an_orchestrator_that_lost_its_disk_gets_everything_back_from_the_fleet() {
    let mut world = fleet(20, 7);
    for number in 0..5 {
        world.put(&format!("r{number}"), "x");
    }
    world.run(SECOND * 3);
    world.set_authority(false);
    world.run(SECOND);
    let most =
        world.alive().filter_map(|(_, e)| e.rule_set().ledger.clone()).max_by_key(|l| l.position());
    let before = most.clone().unwrap().live_count();
    let genesis = Authority::new(1).ledger().clone();
    world.authority.restore(genesis, Some(Fence::LostStore));
    let wall = world.wall();
    world.authority.recover(&[most.unwrap()], wall).unwrap();
    world.published();
    world.set_authority(true);
    let position = world.put("after", "1");
    assert_eq!(position.epoch.0, 2);
    let took = world.run_until(SECOND * 30, |world| world.all_at(position));
    assert!(took.is_some(), "everybody follows the new epoch");
    assert_eq!(world.authority.ledger().live_count(), before + 1);
}

#[test]
#[ignore = "slow"]
fn poisoned_answers_are_dropped_counted_and_never_applied() {
    let mut world = fleet(30, 8);
    for index in 0..15 {
        world.faults.no_stream.insert(index);
    }
    world.break_streams();
    world.run(SECOND * 3);
    world.faults.flips = 0.5;
    let mut last = world.authority.ledger().position();
    for number in 0..20 {
        last = world.put(&format!("p{number}"), "good");
        world.run(MS * 700);
    }
    let poisoned = world.alive().any(|(_, e)| super::checks::poisoned(e.rule_set()));
    assert!(!poisoned);
    assert!(world.counts.flipped > 5, "answers were altered: {:?}", world.counts);
    assert!(world.counts.refused > 0);
    world.faults.flips = 0.0;
    let took = world.run_until(SECOND * 120, |world| world.all_at(last));
    assert!(took.is_some(), "honest answers get through in the end");
}

#[test]
fn a_fleet_without_orchestrators_is_configured_by_overrides() {
    let options = Options { nodes: 25, orchestrators: 0, ..Options::default() };
    let mut world = World::new(options, seed(9));
    world.start_all();
    world.run(SECOND * 5);
    for number in 0..10 {
        world.write_at(number * 2, vec![override_write(&format!("r{number}"), "x")]);
    }
    let took = world.run_until(SECOND * 5, |world| {
        (0..10).all(|number| world.all_have(&format!("r{number}"), 1))
    });
    assert!(took.is_some_and(|took| took < SECOND * 2), "took {took:?}");
    let took = world.run_until(SECOND * 20, |world| world.all_equal());
    assert!(took.is_some());
    let calm: Duration = SECOND * 30;
    let before = world.counts.clone();
    world.run(calm);
    let digests = world.counts.digests - before.digests;
    assert!(digests < 25 * 30, "a calm fleet is quiet: {digests} digests in {calm:?}");
    assert_eq!(world.counts.pulls, before.pulls, "and pulls nothing");
}
