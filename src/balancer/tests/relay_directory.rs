//! Claims about the relays that a node knows, in virtual time.

use std::ops::Range;

use RelayState::{Draining, Serving, Unreachable};

use super::*;

const TICK: Duration = Duration::from_millis(500);
const DAY: u64 = 86_400;

/// The node `fra1`, and what its probes find.
struct Node {
    directory: RelayDirectory,
    now: Moment,
    running: BTreeMap<RelayId, ProbeAnswer>,
    /// The relay that gets a request at each tick.
    in_use: Option<u16>,
    probes: usize,
}

impl Node {
    fn new(running: Range<u16>) -> Node {
        let seed = 7;
        println!("seed {seed}");
        let name = NodeId::parse("fra1").unwrap();
        let directory = RelayDirectory::new(name, "fra".to_owned(), seed);
        let mut node = Node {
            directory,
            now: Moment::START,
            running: BTreeMap::new(),
            in_use: None,
            probes: 0,
        };
        running.for_each(|number| node.start(number, false));
        node
    }

    /// The same after it has received and probed the relays that run.
    fn knowing(running: Range<u16>) -> Node {
        let mut node = Node::new(running.clone());
        node.list(listed(running));
        node.pass(6);
        node.probes = 0;
        node
    }

    fn start(&mut self, number: u16, is_draining: bool) {
        self.running.insert(id(number), ProbeAnswer { node: relay(number).node, is_draining });
    }

    fn stop(&mut self, number: u16) {
        self.running.remove(&id(number));
    }

    fn list(&mut self, list: RelayList) {
        self.directory.take_list(list, self.now);
    }

    fn hint(&mut self, numbers: Range<u16>) {
        self.directory.take_hints(numbers.map(relay).collect(), self.now);
    }

    fn pass(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            self.now = self.now + TICK;
            if let Some(number) = self.in_use {
                self.directory.requested(&id(number), self.now);
            }
            for id in self.directory.begin_probes(32, self.now) {
                self.probes += 1;
                let result = self.running.get(&id).cloned().ok_or("connection_refused");
                self.directory.probed(&id, result, self.now);
            }
        }
    }

    /// Lets a long time pass in one step, and then runs the probes that are due.
    fn skip(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.pass(1);
    }

    fn states(&self) -> Vec<(u16, RelayState)> {
        let known = self.directory.for_traffic();
        known.iter().map(|relay| (relay.id.address.port(), relay.state)).collect()
    }
}

/// The relay `sinNUMBER`, whose port is its number.
fn relay(number: u16) -> RelayNode {
    let node = NodeId::parse(&format!("sin{number}")).unwrap();
    RelayNode { region: "sin".to_owned(), node, address: id(number).address }
}

fn id(number: u16) -> RelayId {
    RelayId { region: "sin".to_owned(), address: ([192, 0, 2, 1], number).into() }
}

fn listed(numbers: Range<u16>) -> RelayList {
    RelayList { relays: numbers.map(relay).collect(), ..RelayList::default() }
}

#[test]
fn unlisted_relay_is_kept_while_it_works() {
    let mut node = Node::knowing(1..3);
    node.list(RelayList::default());
    node.stop(2);
    node.pass(120);
    node.skip(DAY - 3_600);
    assert_eq!(node.states(), [(1, Serving), (2, Unreachable)]);
    node.skip(3_600);
    assert_eq!(node.states(), [(1, Serving)]);
    assert_eq!(node.directory.to_store(), [relay(1)]);
}

#[test]
fn unreachable_relay_is_kept_until_orchestrator_unlists_it() {
    let (mut with_list, mut restored) = (Node::new(0..0), Node::new(0..0));
    with_list.list(listed(1..2));
    restored.directory.restore(vec![relay(1)], restored.now);
    for mut node in [with_list, restored] {
        node.pass(10);
        node.skip(7 * DAY);
        assert_eq!(node.states(), [(1, Unreachable)]);
        node.start(1, false);
        node.pass(30);
        assert_eq!(node.states(), [(1, Serving)]);
    }
}

#[test]
fn gossip_does_not_restore_removed_relay() {
    let mut node = Node::knowing(1..3);
    node.list(RelayList { removed: vec![relay(2).node], ..listed(1..2) });
    assert_eq!(node.states(), [(1, Serving)]);
    let under_another_name = RelayNode { node: relay(9).node, ..relay(2) };
    node.directory.take_hints(vec![relay(2), under_another_name], node.now);
    node.pass(5);
    assert_eq!(node.states(), [(1, Serving)]);
    assert_eq!(node.directory.for_neighbours(), [relay(1)]);
    node.list(listed(1..3));
    node.pass(6);
    assert_eq!(node.states(), [(1, Serving), (2, Serving)], "it has reconnected");
}

#[test]
fn revoked_relay_is_dropped_without_list_update() {
    let mut node = Node::knowing(1..4);
    node.list(listed(1..3));
    node.directory.apply_revocations(|name| *name != relay(1).node, node.now);
    assert_eq!(node.states(), [(1, Serving)]);
    assert_eq!(node.directory.to_store(), [relay(1)]);
    assert_eq!(node.directory.for_neighbours(), [relay(1)]);
    node.directory.apply_revocations(|_| false, node.now);
    assert_eq!(node.states(), [(1, Serving), (2, Serving)], "the listed one has joined again");
}

#[test]
fn gossiped_relay_is_used_only_after_successful_probe() {
    let mut node = Node::new(1..2);
    node.hint(1..3);
    assert!(node.states().is_empty());
    assert!(node.directory.to_store().is_empty());
    assert!(node.directory.for_neighbours().is_empty());
    node.pass(1);
    assert_eq!(node.states(), [(1, Serving)]);
    assert_eq!(node.directory.to_store(), [relay(1)]);
    assert_eq!(node.directory.for_neighbours(), [relay(1)]);
    node.stop(1);
    node.pass(60);
    assert!(node.directory.for_neighbours().is_empty(), "a dead relay is not passed on");
}

#[test]
fn bogus_relay_hints_do_not_evict_known_relays() {
    let mut node = Node::knowing(1..9);
    node.hint(100..200);
    node.pass(1);
    assert_eq!(node.probes, 0, "the region has enough relays");

    node.running.clear();
    node.list(RelayList::default());
    node.pass(60);
    let known = node.states();
    node.hint(100..200);
    assert_eq!(node.directory.entries.len(), known.len() + limits::RELAYS_PER_REGION);

    let of_many_regions = |number| RelayNode { region: format!("r{number}"), ..relay(number) };
    node.directory.take_hints((0..200).map(of_many_regions).collect(), node.now);
    assert_eq!(node.directory.entries.len(), known.len() + limits::RELAY_HINTS);

    node.pass(2);
    assert_eq!(node.directory.entries.len(), known.len());
    assert_eq!(node.states(), known);
}

#[test]
fn dead_relays_do_not_evict_working_relay() {
    let mut node = Node::knowing(50..51);
    for generation in 0..3 {
        node.list(listed(generation * 8..generation * 8 + 8));
        node.pass(10);
        assert!(node.states().contains(&(50, Serving)));
        assert!(node.states().len() <= 2 * limits::RELAYS_PER_REGION);
    }
    node.start(60, false);
    node.hint(60..61);
    node.pass(1);
    assert!(node.states().contains(&(60, Serving)));

    let mut restarted = Node::new(50..51);
    restarted.directory.restore(node.directory.to_store(), restarted.now);
    restarted.pass(1);
    assert!(restarted.states().contains(&(50, Serving)));
}

#[test]
fn newly_listed_relays_replace_old_ones() {
    let mut node = Node::knowing(1..9);
    (11..19).for_each(|number| node.start(number, false));
    node.list(listed(11..19));
    node.pass(6);
    assert_eq!(node.states(), (11..19).map(|number| (number, Serving)).collect::<Vec<_>>());
}

#[test]
fn moved_relay_replaces_its_old_address() {
    let mut node = Node::knowing(1..2);
    let moved = RelayNode { address: id(2).address, ..relay(1) };
    node.list(RelayList { relays: vec![moved], ..RelayList::default() });
    node.pass(6);
    assert_eq!(node.states(), [(1, Serving), (2, Unreachable)], "the old address still works");
    let answer = node.running.remove(&id(1)).unwrap();
    node.running.insert(id(2), answer);
    node.pass(30);
    assert_eq!(node.states(), [(2, Serving)]);
}

#[test]
fn configured_relay_is_never_removed_or_persisted() {
    let mut node = Node::new(1..2);
    node.directory.add_named("sin".to_owned(), id(1).address, node.now);
    assert_eq!(node.directory.for_traffic()[0].name, "192.0.2.1:1");
    node.pass(1);
    assert_eq!(node.directory.for_traffic()[0].name, "sin1");
    assert_eq!(node.directory.for_neighbours(), [relay(1)]);
    node.list(RelayList { removed: vec![relay(1).node], ..RelayList::default() });
    assert_eq!(node.states(), [(1, Serving)]);
    assert!(node.directory.to_store().is_empty());
    assert!(node.directory.for_neighbours().is_empty());
}

#[test]
fn relays_in_own_region_are_advertised_but_not_used() {
    let mut node = Node::new(1..3);
    node.directory = RelayDirectory::new(relay(2).node, "sin".to_owned(), 7);
    node.directory.set_own_address(id(2).address);
    node.hint(1..3);
    node.pass(1);
    assert!(node.states().is_empty());
    assert_eq!(node.directory.for_neighbours(), [relay(2), relay(1)]);
}

#[test]
fn failed_relay_returns_only_after_successful_probe() {
    let mut node = Node::knowing(1..3);
    node.in_use = Some(2);
    node.stop(1);
    node.directory.request_failed(&id(1), node.now);
    for _ in 0..600 {
        node.list(listed(1..3));
        node.hint(1..3);
        node.pass(1);
        assert_eq!(node.states(), [(1, Unreachable), (2, Serving)]);
    }
    node.start(1, false);
    node.pass(30);
    assert_eq!(node.states(), [(1, Serving), (2, Serving)]);
}

#[test]
fn probes_every_two_seconds_when_region_has_no_usable_relay() {
    let mut node = Node::knowing(1..3);
    node.in_use = Some(2);
    node.stop(1);
    node.pass(600);
    node.start(2, true);
    node.pass(2);
    assert_eq!(node.states(), [(1, Unreachable), (2, Draining)]);
    node.start(1, false);
    node.pass(2);
    assert_eq!(node.states(), [(1, Serving), (2, Draining)]);
}

#[test]
fn backs_off_from_relay_that_passes_only_probes() {
    let mut node = Node::knowing(1..3);
    let mut failures = 0;
    for _ in 0..600 {
        if node.states()[0] == (1, Serving) {
            failures += 1;
            node.directory.request_failed(&id(1), node.now);
        }
        node.pass(1);
    }
    assert!((20..35).contains(&failures), "{failures}");
    node.pass(120);
    node.directory.request_failed(&id(1), node.now);
    node.pass(1);
    assert_eq!(node.states()[0], (1, Serving), "one failure after a quiet time costs a second");
}

#[test]
fn only_active_relays_are_probed_frequently() {
    let mut node = Node::knowing(1..9);
    node.pass(600);
    assert!((8 * 9..=8 * 14).contains(&node.probes), "{}", node.probes);
    assert!(!node.directory.is_in_use(&id(1), node.now));
    node.in_use = Some(1);
    node.pass(1);
    node.stop(1);
    node.pass(2);
    assert_eq!(node.states()[0], (1, Unreachable));
    node.in_use = None;
    node.pass(60);
    assert!(!node.directory.is_in_use(&id(1), node.now));
}

#[test]
fn relay_drain_state_follows_latest_update() {
    let draining = || RelayList { draining: vec![relay(1).node, relay(2).node], ..listed(1..3) };
    let mut node = Node::knowing(1..3);
    node.start(2, true);
    node.list(draining());
    assert_eq!(node.states(), [(1, Draining), (2, Draining)]);
    node.pass(60);
    node.list(draining());
    assert_eq!(node.states(), [(1, Serving), (2, Draining)]);
    node.list(listed(1..3));
    assert_eq!(node.states(), [(1, Serving), (2, Serving)]);
}
