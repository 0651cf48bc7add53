//! Claims about the states of nodes.

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::protocol::follow::{FeedState, RejectedRule, Report};
use tradewind_model::protocol::report_details::{ReportDetails, Sighting};
use tradewind_model::samples::{at, hello, report, s};

use super::*;
use crate::fleet::followers::StreamId;
use crate::fleet::node_problems::node_problems;

/// A fleet of two nodes, of which `a` reported revision 1 at second 10.
struct Bed {
    followers: Followers,
    a: NodeId,
    stream: StreamId,
}

impl Bed {
    fn new() -> Bed {
        let mut followers = Followers::default();
        let a = NodeId::parse("a").unwrap();
        let (stream, _) = followers.hello(hello("a"), s(10)).unwrap();
        followers.hello(hello("b"), s(10)).unwrap();
        followers.report(&a, stream, report(1), at(1), s(10));
        Bed { followers, a, stream }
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
fn a_node_that_says_nothing_for_several_intervals_is_silent_until_it_speaks() {
    let mut bed = Bed::new();
    assert_eq!(bed.all(1, 14), [NodeState::Live]);
    assert_eq!(bed.all(1, 15), [NodeState::Silent]);
    assert_eq!(bed.now(1, 55).detail, "its stream is open, and nothing came for 45 s");
    assert_eq!(bed.now(1, 55).since, Some(s(10)));
    bed.report(report(1), 1, 56);
    assert_eq!(bed.all(1, 56), [NodeState::Live]);
}

#[test]
fn a_node_is_not_behind_before_its_first_report_is_due() {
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
fn a_node_that_said_goodbye_is_shut_down_and_a_lost_one_is_gone() {
    let mut bed = Bed::new();
    bed.followers.gone(&bed.a, bed.stream, s(12));
    assert_eq!(bed.now(1, 53).state, NodeState::Gone);
    assert_eq!(bed.now(1, 53).detail, "its stream ended 41 s ago");
    assert_eq!(bed.followers.iter().next().unwrap().last_seen, Some(s(10)), "its last message");

    (bed.stream, _) = bed.followers.hello(hello("a"), s(60)).unwrap();
    assert_eq!(bed.now(1, 60).state, NodeState::Live, "it is back");
    bed.followers.said_goodbye(&bed.a, bed.stream, s(61));
    bed.followers.gone(&bed.a, bed.stream, s(61));
    assert_eq!(bed.now(1, 62).state, NodeState::ShutDown);
    assert_eq!(bed.now(1, 62).state.severity(), None, "nothing is wrong");

    (bed.stream, _) = bed.followers.hello(hello("a"), s(70)).unwrap();
    bed.followers.gone(&bed.a, bed.stream, s(71));
    assert_eq!(bed.now(1, 72).state, NodeState::Gone, "an old goodbye does not count");
}

#[test]
fn every_condition_shows_with_its_cause_and_ends_with_it() {
    let mut bed = Bed::new();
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
    bed.report(bad.clone(), 2, 20);
    let at_once = [NodeState::Alarm, NodeState::Rejecting, NodeState::Draining];
    assert_eq!(bed.all(2, 20), at_once, "a commit and a first neighbour take a moment");
    bed.report(bad, 2, 50);
    let later = [
        NodeState::Alarm,
        NodeState::Rejecting,
        NodeState::Behind,
        NodeState::NoNeighbours,
        NodeState::Draining,
    ];
    assert_eq!(bed.all(2, 50), later);
    let follower = bed.followers.iter().next().unwrap();
    for condition in conditions(follower, &bed.seen(2, 50)) {
        assert_eq!(condition.since, Some(s(20)), "{condition:?}");
        assert!(!condition.detail.is_empty(), "{condition:?}");
    }
    bed.report(Report { neighbours: Some(1), ..report(2) }, 2, 51);
    assert_eq!(bed.all(2, 51), [NodeState::Live]);
}

#[test]
fn a_node_alone_in_its_fleet_needs_no_neighbours() {
    let mut bed = Bed::new();
    let b = NodeId::parse("b").unwrap();
    let alone = || Report { neighbours: Some(0), ..report(1) };
    bed.report(alone(), 1, 20);
    bed.report(alone(), 1, 60);
    assert_eq!(bed.all(1, 60), [NodeState::NoNeighbours]);
    let (stream, _) = bed.followers.hello(hello("b"), s(60)).unwrap();
    bed.followers.gone(&b, stream, s(60));
    assert_eq!(bed.all(1, 60), [NodeState::Live]);
}

impl Bed {
    /// `b` reports that `a` has just said that it is at this revision.
    fn sight(
        &mut self,
        revision: u64,
        rejected: Option<Vec<RejectedRule>>,
        head: u64,
        second: u64,
    ) {
        let b = NodeId::parse("b").unwrap();
        let stream = self.followers.get(&b).unwrap().stream.unwrap();
        let sighting = Sighting {
            summaries: Vec::new(),
            has_alarm: false,
            node: self.a.clone(),
            age: Duration::ZERO,
            position: at(revision),
            rejected,
        };
        let details = ReportDetails { sightings: vec![sighting], ..ReportDetails::default() };
        self.followers.report_details(&b, stream, details, at(head), s(second));
    }

    /// The kinds of the problems of `a`.
    fn problems(&self, head: u64, second: u64) -> Vec<&'static str> {
        let all = node_problems(&self.followers, &self.seen(head, second));
        all.iter()
            .filter(|it| it.node.as_ref() == Some(&self.a))
            .map(|it| it.kind.as_str())
            .collect()
    }
}

const FED: &str = "node_fed_by_neighbour";

#[test]
fn a_node_without_a_stream_is_fed_while_neighbours_see_it_keep_up() {
    let mut bed = Bed::new();
    bed.sight(1, Some(Vec::new()), 1, 11);
    bed.followers.gone(&bed.a, bed.stream, s(11));
    assert_eq!(bed.problems(1, 12), ["node_gone"], "it may have crashed right after that digest");
    bed.sight(2, Some(Vec::new()), 2, 20);
    assert_eq!(bed.problems(2, 29), [FED]);
    assert!(bed.now(2, 29).detail.starts_with("fed by a neighbour: b sees it at revision 2;"));
    assert!(!bed.now(2, 29).next.contains("forget"));
    assert_eq!(bed.followers.propagation.spread(at(2), [&bed.a].into_iter()).by_peer, 1);
    assert_eq!(bed.problems(2, 30), ["node_gone"]);
    for second in 31..50 {
        bed.sight(2, Some(Vec::new()), 3, second);
        assert_eq!(bed.problems(3, second), [if second <= 41 { FED } else { "node_gone" }]);
    }
}

#[test]
fn a_sighting_counts_as_in_force_only_with_its_rejections_and_up_to_the_head() {
    let mut bed = Bed::new();
    bed.sight(9, Some(Vec::new()), 2, 19);
    assert_eq!(bed.problems(2, 19), ["node_silent"]);
    bed.sight(2, None, 2, 20);
    assert!(bed.now(2, 20).detail.contains("unconfirmed"));
    assert_eq!(bed.followers.propagation.active(&bed.a), Some(at(1)));
    let rule = RejectedRule {
        id: RuleId::parse("shop").unwrap(),
        version: Version::FIRST,
        why: "no".into(),
    };
    bed.sight(2, Some(vec![rule]), 2, 21);
    assert_eq!(bed.problems(2, 21), [FED, "rule_rejected"]);
    bed.report(report(3), 3, 22);
    assert!(bed.problems(3, 22).is_empty(), "its own report is newer");
}

#[test]
fn a_stream_that_lags_is_a_warning_also_while_the_node_replaces_it() {
    let mut bed = Bed::new();
    for second in 11..30 {
        bed.report(Report { feed: FeedState::Lagging, ..report(1) }, 1, second);
        assert_eq!(bed.problems(1, second), Vec::from_iter((second >= 26).then_some(FED)));
    }
    bed.sight(1, Some(Vec::new()), 1, 29);
    bed.followers.gone(&bed.a, bed.stream, s(29));
    assert_eq!([bed.problems(1, 30), bed.problems(1, 40)], [[FED], ["node_gone"]]);
}

#[test]
fn the_alarm_of_a_node_arrives_through_its_neighbours() {
    let mut bed = Bed::new();
    bed.sight(1, Some(Vec::new()), 1, 20);
    let fed = bed.followers.get(&bed.a).unwrap().fed(s(20)).unwrap().clone();
    let stream = bed.followers.get(&fed.by).unwrap().stream.unwrap();
    let sightings = vec![Sighting { has_alarm: true, ..fed.sighting }];
    let details = ReportDetails { sightings, ..ReportDetails::default() };
    bed.followers.report_details(&fed.by, stream, details, at(1), s(21));
    assert_eq!(bed.problems(1, 21), [FED, "alarm"]);
}
