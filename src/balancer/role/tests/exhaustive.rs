//! Visits every reachable state of three servers and an election, with up to two events between
//! rounds of probes. This covers sequences of any length.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::servers::{NAMES, Results, Servers};
use super::*;

/// The orders in which three results can arrive.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// What the invariants need to know about an election.
#[derive(Clone, Copy, Debug)]
struct View {
    holder: Option<usize>,
    used: Option<usize>,
    members: [Member; 3],
}

/// Numbers the elections, and remembers the outcome of each round.
struct Rounds {
    deliver: fn(&Election, Results) -> Vec<Election>,
    elections: Vec<(Election, View)>,
    numbers: HashMap<Election, usize>,
    outcomes: HashMap<(usize, Results), Vec<usize>>,
}

impl Rounds {
    fn number(&mut self, mut election: Election) -> usize {
        // This flag is only reported, and affects no choice.
        election.is_holder_promoted = false;
        *self.numbers.entry(election).or_insert_with_key(|election| {
            let holder = NAMES.iter().position(|name| election.holder() == Some(name));
            let used = holder.filter(|_| election.in_use() == InUse::Holder);
            let members = NAMES.map(|name| election.members.get(name).copied().unwrap_or_default());
            self.elections.push((election.clone(), View { holder, used, members }));
            self.elections.len() - 1
        })
    }

    fn after(&mut self, before: usize, results: Results) -> Vec<usize> {
        if let Some(known) = self.outcomes.get(&(before, results)) {
            return known.clone();
        }

        let outcomes = (self.deliver)(&self.elections[before].0, results);
        let numbers = BTreeSet::from_iter(outcomes.into_iter().map(|it| self.number(timeless(it))));
        self.outcomes.entry((before, results)).or_insert(Vec::from_iter(numbers)).clone()
    }
}

/// Delivers the results one by one, and then repeats the probes that the election asks for.
fn in_order(before: &Election, results: Results, order: [usize; 3]) -> Election {
    let mut election = before.clone();
    let mut seen = [Observation::default(); 3];
    let mut due = Vec::from(order);

    for step in 1..20 {
        if due.is_empty() {
            let awaited = election.awaited();
            due.extend(order.into_iter().filter(|at| awaited.contains(&NAMES[*at])));
        }
        if due.is_empty() {
            return election;
        }

        let at = due.remove(0);
        seen[at] = observed(results[at].unwrap_or_default(), 2 * step, 2 * step + 1);
        election.review((0..3).filter(|at| results[*at].is_some()).map(|at| (NAMES[at], seen[at])));
    }
    panic!("the election keeps asking for probes: {election:?}");
}

/// Checks the invariants after one round. Returns the number of the blind spot, if the wrong server
/// is used.
fn judge(
    servers: Servers,
    results: Results,
    events: usize,
    before: View,
    after: View,
) -> Option<u8> {
    let passes = |at: usize| results[at] == Some(Pass);
    let is_promoted = |at: usize| before.members[at].result == Other && passes(at);
    let passing_primary = servers.primary.filter(|primary| passes(*primary));
    let require = |holds: bool, fault: &str| {
        assert!(holds, "{fault}: {servers:?} after {events} events, from {before:?} to {after:?}");
    };

    let Some(chosen) = after.used else {
        let only = passing_primary.filter(|_| (0..3).filter(|at| passes(*at)).count() == 1);
        require(only.is_none_or(|at| after.members[at].is_rival), "the only claimant is not used");
        return None;
    };
    require(passes(chosen), "an unfit server is used");
    if Some(chosen) == servers.primary {
        return None;
    }

    if Some(chosen) == before.used {
        require(!servers.primary.is_some_and(is_promoted), "a promotion is ignored");
        return Some(1);
    }
    if is_promoted(chosen) {
        require(events == 2, "a stale server seems promoted, although every event was seen");
        return Some(2);
    }

    // A true primary that is itself a rival was made one in a blind spot.
    let is_rival = |at: usize| before.members[at].is_rival;
    require(passing_primary.is_none_or(is_rival), "the role moves away from a passing primary");
    if !is_rival(chosen) {
        return Some(3);
    }
    let has_left = |holder: usize| matches!(results[holder], Some(Other) | None);
    require(before.holder.is_none_or(has_left), "a rival replaces a holder that is only down");
    Some(4)
}

/// Returns the number of states, and the blind spots that occur.
fn search(
    replica: CheckResult,
    deliver: fn(&Election, Results) -> Vec<Election>,
) -> (usize, BTreeSet<u8>) {
    let mut rounds = Rounds {
        deliver,
        elections: Vec::new(),
        numbers: HashMap::new(),
        outcomes: HashMap::new(),
    };
    let new_node = rounds.number(Election::default());
    let first = (Servers::START, rounds.after(new_node, Servers::START.results(replica))[0]);

    let mut next_servers = HashMap::new();
    let mut visited = HashSet::from([first]);
    let mut queue = vec![first];
    let mut blind_spots = BTreeSet::new();
    while let Some((servers, election)) = queue.pop() {
        let restarted = rounds.number(rounds.elections[election].0.restarted());
        let later: &Vec<_> = next_servers.entry(servers).or_insert_with(|| servers.rounds());

        // A restart of the node counts as an event.
        let running = later.iter().map(|&(later, events)| (election, later, events));
        let restarting = later.iter().filter(|it| it.1 < 2).map(|it| (restarted, it.0, it.1 + 1));
        for (before, later, events) in running.chain(restarting).chain([(new_node, servers, 1)]) {
            let results = later.results(replica);
            for after in rounds.after(before, results) {
                let view = |number: usize| rounds.elections[number].1;
                blind_spots.extend(judge(later, results, events, view(before), view(after)));
                if visited.insert((later, after)) {
                    queue.push((later, after));
                }
            }
        }
    }
    (visited.len(), blind_spots)
}

#[test]
#[ignore = "slow"]
fn invariants_hold_in_every_state() {
    let deliver = |before: &Election, results| vec![after_round(before, results)];

    let (with_other, spots_with_other) = search(Other, deliver);
    let (with_error, spots_with_error) = search(Error, deliver);

    assert_eq!(with_other + with_error, 59_288);
    assert_eq!(spots_with_other, BTreeSet::from([1, 2, 3, 4]));
    assert_eq!(spots_with_error, BTreeSet::from([1, 3, 4]));
}

#[test]
#[ignore = "slow"]
fn invariants_hold_in_every_order_of_probes() {
    for replica in [Other, Error] {
        let deliver = |before: &Election, results| {
            Vec::from(ORDERS.map(|order| in_order(before, results, order)))
        };

        let (states, _) = search(replica, deliver);

        assert!(states > 20_000, "{states}");
    }
}
