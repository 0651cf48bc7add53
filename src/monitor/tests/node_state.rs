//! Claims about the states of nodes.

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::protocol::follow::{FeedState, RejectedRule, Report};
use tradewind_model::protocol::report_details::IndirectReport;
use tradewind_model::samples::{at, hello, report, s};

use super::*;
use crate::fleet::followers::StreamId;
use crate::fleet::node_problems::node_problems;

/// A fleet of two nodes, of which `a` reported revision 1 at second 10.
struct TwoNodeFleet {
    followers: Followers,
    a: NodeId,
    stream: StreamId,
}

impl TwoNodeFleet {
    fn new() -> TwoNodeFleet {
        let mut followers = Followers::default();
        let a = NodeId::parse("a").unwrap();
        let (stream, _) = followers.hello(hello("a"), s(10)).unwrap();
        followers.hello(hello("b"), s(10)).unwrap();
        followers.report(&a, stream, report(1), at(1), s(10));
        TwoNodeFleet { followers, a, stream }
    }

    fn report(&mut self, report: Report, head: u64, second: u64) {
        self.followers.report(&self.a, self.stream, report, at(head), s(second));
    }

    fn seen(&self, head: u64, second: u64) -> Observation {
        Observation::of(&self.followers, at(head), Duration::from_secs(1), s(second))
    }

    fn all(&self, head: u64, second: u64) -> Vec<NodeState> {
        let follower = self.followers.iter().next().unwrap();
        conditions(follower, &self.seen(head, second)).iter().map(|it| it.state).collect()
    }

    fn now(&self, head: u64, second: u64) -> Condition {
        node_state(self.followers.iter().next().unwrap(), &self.seen(head, second))
    }
}

#[test]
fn node_is_marked_silent_after_missed_reports() {
    let mut fleet = TwoNodeFleet::new();
    assert_eq!(fleet.all(1, 14), [NodeState::Live]);
    assert_eq!(fleet.all(1, 15), [NodeState::Silent]);
    assert_eq!(fleet.now(1, 55).detail, "the node is connected, but has sent nothing for 45 s");
    assert_eq!(fleet.now(1, 55).since, Some(s(10)));
    fleet.report(report(1), 1, 56);
    assert_eq!(fleet.all(1, 56), [NodeState::Live]);
}

#[test]
fn node_is_not_marked_behind_before_first_report() {
    let mut followers = Followers::default();
    followers.hello(hello("a"), s(10)).unwrap();
    let state = |second: u64| {
        let seen = Observation::of(&followers, at(7), Duration::from_secs(1), s(second));
        node_state(followers.iter().next().unwrap(), &seen).state
    };
    assert_eq!(
        [state(16), state(19), state(21)],
        [NodeState::Live, NodeState::Live, NodeState::Silent]
    );
}

#[test]
fn graceful_node_shutdown_is_distinguished_from_crash() {
    let mut fleet = TwoNodeFleet::new();
    fleet.followers.gone(&fleet.a, fleet.stream, s(12));
    assert_eq!(fleet.now(1, 53).state, NodeState::Gone);
    assert_eq!(fleet.now(1, 53).detail, "it disconnected 41 s ago");
    assert_eq!(fleet.followers.iter().next().unwrap().last_seen, Some(s(10)), "its last message");

    (fleet.stream, _) = fleet.followers.hello(hello("a"), s(60)).unwrap();
    assert_eq!(fleet.now(1, 60).state, NodeState::Live, "it is back");
    fleet.followers.said_goodbye(&fleet.a, fleet.stream, s(61));
    fleet.followers.gone(&fleet.a, fleet.stream, s(61));
    assert_eq!(fleet.now(1, 62).state, NodeState::ShutDown);
    assert_eq!(fleet.now(1, 62).state.severity(), None, "nothing is wrong");

    (fleet.stream, _) = fleet.followers.hello(hello("a"), s(70)).unwrap();
    fleet.followers.gone(&fleet.a, fleet.stream, s(71));
    assert_eq!(fleet.now(1, 72).state, NodeState::Gone, "an old goodbye does not count");
}

#[test]
fn node_conditions_are_reported_until_resolved() {
    let mut fleet = TwoNodeFleet::new();
    let why = "no such region".to_owned();
    let id = RuleId::parse("shop").unwrap();
    let rejected = vec![RejectedRule { id, version: Version::new(3).unwrap(), why }];
    let bad = Report {
        rejected,
        draining: true,
        alarm: "the disk is full".to_owned(),
        neighbours: Some(0),
        ..report(1)
    };

    fleet.report(bad.clone(), 2, 20);
    let at_once = [NodeState::Alarm, NodeState::Rejecting, NodeState::Draining];
    assert_eq!(fleet.all(2, 20), at_once, "a commit and a first neighbour take a moment");

    fleet.report(bad, 2, 50);
    let later = [
        NodeState::Alarm,
        NodeState::Rejecting,
        NodeState::Behind,
        NodeState::NoNeighbours,
        NodeState::Draining,
    ];
    assert_eq!(fleet.all(2, 50), later);
    let follower = fleet.followers.iter().next().unwrap();
    for condition in conditions(follower, &fleet.seen(2, 50)) {
        assert_eq!(condition.since, Some(s(20)), "{condition:?}");
        assert!(!condition.detail.is_empty(), "{condition:?}");
    }

    fleet.report(Report { neighbours: Some(1), ..report(2) }, 2, 51);
    assert_eq!(fleet.all(2, 51), [NodeState::Live]);
}

#[test]
fn single_node_fleet_needs_no_neighbours() {
    let mut fleet = TwoNodeFleet::new();
    let b = NodeId::parse("b").unwrap();
    let alone = || Report { neighbours: Some(0), ..report(1) };
    fleet.report(alone(), 1, 20);
    fleet.report(alone(), 1, 60);
    assert_eq!(fleet.all(1, 60), [NodeState::NoNeighbours]);
    let (stream, _) = fleet.followers.hello(hello("b"), s(60)).unwrap();
    fleet.followers.gone(&b, stream, s(60));
    assert_eq!(fleet.all(1, 60), [NodeState::Live]);
}

impl TwoNodeFleet {
    /// `b` reports that `a` has just said that it is at this revision.
    fn sight(
        &mut self,
        revision: u64,
        rejected: Option<Vec<RejectedRule>>,
        head: u64,
        second: u64,
    ) {
        let b = NodeId::parse("b").unwrap();
        let report = IndirectReport {
            summaries: Vec::new(),
            has_alarm: false,
            node: self.a.clone(),
            age: Duration::ZERO,
            position: at(revision),
            rejected,
        };
        self.followers.indirect_reports(&b, vec![report], at(head), s(second));
    }

    /// The kinds of the problems of `a`.
    fn problems(&self, head: u64, second: u64) -> Vec<&'static str> {
        let all = node_problems(&self.followers, &self.seen(head, second), |_| false);
        all.iter()
            .filter(|it| it.node.as_ref() == Some(&self.a))
            .map(|it| it.kind.as_str())
            .collect()
    }
}

const FED: &str = "node_fed_by_neighbour";

#[test]
fn disconnected_node_is_tracked_through_neighbours_while_in_sync() {
    let mut fleet = TwoNodeFleet::new();
    fleet.sight(1, Some(Vec::new()), 1, 11);
    fleet.followers.gone(&fleet.a, fleet.stream, s(11));
    assert_eq!(fleet.problems(1, 12), ["node_gone"], "it may have crashed right after that digest");

    fleet.sight(2, Some(Vec::new()), 2, 20);
    assert_eq!(fleet.problems(2, 29), [FED]);
    assert!(
        fleet.now(2, 29).detail.starts_with("updated by a neighbour: b reports it at revision 2;")
    );
    assert!(!fleet.now(2, 29).next.contains("forget"));
    assert_eq!(fleet.followers.propagation.spread(at(2), [&fleet.a].into_iter()).by_peer, 1);
    assert_eq!(fleet.problems(2, 30), ["node_gone"]);

    for second in 31..50 {
        fleet.sight(2, Some(Vec::new()), 3, second);
        assert_eq!(fleet.problems(3, second), [if second <= 41 { FED } else { "node_gone" }]);
    }
}

#[test]
fn indirect_report_needs_known_revision_and_rejection_list() {
    let mut fleet = TwoNodeFleet::new();
    fleet.sight(9, Some(Vec::new()), 2, 19);
    assert_eq!(fleet.problems(2, 19), ["node_silent"]);

    fleet.sight(2, None, 2, 20);
    assert!(fleet.now(2, 20).detail.contains("unconfirmed"));
    assert_eq!(fleet.followers.propagation.active(&fleet.a), Some(at(1)));

    let rule = RejectedRule {
        id: RuleId::parse("shop").unwrap(),
        version: Version::FIRST,
        why: "no".into(),
    };
    fleet.sight(2, Some(vec![rule]), 2, 21);
    assert_eq!(fleet.problems(2, 21), [FED, "rule_rejected"]);

    fleet.report(report(3), 3, 22);
    assert!(fleet.problems(3, 22).is_empty(), "its own report is newer");
}

#[test]
fn lagging_stream_warning_persists_during_reconnect() {
    let mut fleet = TwoNodeFleet::new();
    for second in 11..30 {
        fleet.report(Report { feed: FeedState::Lagging, ..report(1) }, 1, second);
        assert_eq!(fleet.problems(1, second), Vec::from_iter((second >= 26).then_some(FED)));
    }
    fleet.sight(1, Some(Vec::new()), 1, 29);
    fleet.followers.gone(&fleet.a, fleet.stream, s(29));
    assert_eq!([fleet.problems(1, 30), fleet.problems(1, 40)], [[FED], ["node_gone"]]);
}

#[test]
fn node_alarm_is_forwarded_by_neighbours() {
    let mut fleet = TwoNodeFleet::new();
    fleet.sight(1, Some(Vec::new()), 1, 20);
    let fed = fleet.followers.get(&fleet.a).unwrap().fed(s(20)).unwrap().clone();
    let stream = fleet.followers.get(&fed.by).unwrap().stream.unwrap();
    let reports = vec![IndirectReport { has_alarm: true, ..fed.indirect_report }];
    let carrying = Report { indirect_reports: reports, ..report(1) };
    fleet.followers.report(&fed.by, stream, carrying, at(1), s(21));
    assert_eq!(fleet.problems(1, 21), [FED, "alarm"]);
}
