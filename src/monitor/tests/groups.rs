//! Claims about nodes of groups that come and go.

use tradewind_model::protocol::follow::Hello;
use tradewind_model::protocol::report_details::IndirectReport;
use tradewind_model::samples::{at, hello, report, s};

use super::*;
use crate::fleet::followers::StreamId;
use crate::fleet::node_problems::node_problems;
use crate::relays::AnnouncedRelays;

const DAY: u64 = 86_400_000;
const FIRST_KEY: PublicKey = PublicKey([1; 32]);
const RETENTION: u64 = LOST_RETENTION.as_secs();

/// The known nodes of an orchestrator.
#[derive(Default)]
struct Fleet {
    followers: Followers,
    streams: BTreeMap<&'static str, StreamId>,
    /// The one record of the ledger, which is newer than all tokens.
    revocation: &'static str,
}

fn id(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

/// A node of the group `edge`, whose token is valid for 90 days and expires on this day.
pub(super) fn member(name: &str, expiry_day: u64) -> Hello {
    let membership = GroupMembership {
        name: GroupName::parse("edge").unwrap(),
        token_issued: WallTime(1),
        token_expires: WallTime(expiry_day * DAY),
        token_valid: Duration::from_millis(90 * DAY),
        token_key: FIRST_KEY,
    };
    Hello { writes: vec![membership.to_prefix()], region: "fra".to_owned(), ..hello(name) }
}

impl Fleet {
    fn of(names: &[&'static str]) -> Fleet {
        let mut fleet = Fleet::default();
        names.iter().for_each(|name| fleet.connect(name, member(name, 90), 0));
        fleet
    }

    fn connect(&mut self, name: &'static str, hello: Hello, second: u64) {
        let (stream, _) = self.followers.hello(hello, s(second)).unwrap();
        self.streams.insert(name, stream);
        self.report(name, second);
    }

    fn report(&mut self, name: &str, second: u64) {
        self.followers.report(&id(name), self.streams[name], report(1), at(1), s(second));
    }

    fn kill(&mut self, name: &str, second: u64) {
        self.followers.gone(&id(name), self.streams[name], s(second));
    }

    fn stop(&mut self, name: &str, second: u64) {
        self.followers.said_goodbye(&id(name), self.streams[name], s(second));
        self.kill(name, second);
    }

    fn written(&self) -> impl Fn(&RuleId) -> Option<WallTime> + use<> {
        let revocation = self.revocation;
        move |id| (id.as_str() == revocation).then_some(WallTime(2))
    }

    /// Forgets the departed nodes, and gives the names of the others.
    fn sweep(&mut self, second: u64) -> Vec<String> {
        for node in departed(&self.followers, self.written(), s(second)) {
            self.followers.forget(&node);
        }
        self.followers.iter().map(|node| node.hello.node.to_string()).collect()
    }

    /// The kinds and severities of all problems, while the ledger is at this revision.
    fn problems_at(&self, second: u64, revision: u64, day: u64) -> Vec<(&'static str, Severity)> {
        let interval = Duration::from_secs(1);
        let seen = Observation::of(&self.followers, at(revision), interval, s(second));
        let groups = groups(&self.followers, &seen);
        let mut problems = node_problems(&self.followers, &seen, |_| false);
        problems.extend(group_problems(&groups, self.written(), seen.now, WallTime(day * DAY)));
        problems.iter().map(|problem| (problem.kind.as_str(), problem.severity)).collect()
    }

    fn problems(&self, second: u64) -> Vec<(&'static str, Severity)> {
        self.problems_at(second, 1, 0)
    }

    /// What an orchestrator knows when it has started again.
    fn restarted(&self) -> Fleet {
        let mut restarted = Fleet::default();
        self.followers.iter().for_each(|node| restarted.followers.remember(node.hello.clone()));
        restarted
    }
}

const SOME_LOST: (&str, Severity) = ("group_nodes_lost", Severity::Notice);
const ALL_LOST: (&str, Severity) = ("group_lost", Severity::Error);

#[test]
fn group_node_is_forgotten_immediately_after_graceful_shutdown() {
    let mut fleet = Fleet::of(&["a", "b"]);
    fleet.connect("single", hello("single"), 0);
    fleet.stop("a", 1);
    fleet.stop("single", 1);
    assert_eq!(fleet.problems(1), []);
    assert_eq!(fleet.sweep(1), ["b", "single"]);
    fleet.connect("a", member("a", 90), 2);
    assert_eq!(fleet.sweep(100 * RETENTION), ["a", "b", "single"], "it was only restarted");
}

#[test]
fn lost_group_node_is_reported_for_fifteen_minutes() {
    let mut fleet = Fleet::of(&["a", "b"]);
    fleet.kill("b", 10);
    fleet.report("a", 9 + RETENTION);
    assert_eq!(fleet.sweep(9 + RETENTION), ["a", "b"]);
    assert_eq!(fleet.problems(9 + RETENTION), [SOME_LOST]);
    assert_eq!(fleet.sweep(10 + RETENTION), ["a"]);
    assert_eq!(fleet.problems(10 + RETENTION), []);
}

#[test]
fn silent_group_node_is_not_reported_as_lagging() {
    let mut fleet = Fleet::of(&["a", "b"]);
    for second in 1..60 {
        fleet.followers.report(&id("a"), fleet.streams["a"], report(2), at(2), s(second));
        let expected: &[_] = if second < 5 { &[] } else { &[SOME_LOST] };
        assert_eq!(fleet.problems_at(second, 2, 0), expected, "after {second} s");
    }
}

#[test]
fn lagging_group_node_is_an_error() {
    let mut fleet = Fleet::of(&["a"]);
    for second in 1..10 {
        fleet.followers.report(&id("a"), fleet.streams["a"], report(1), at(2), s(second));
        let expected: &[_] = if second <= 6 { &[] } else { &[("node_behind", Severity::Error)] };
        assert_eq!(fleet.problems_at(second, 2, 0), expected, "after {second} s");
    }
}

#[test]
fn loss_of_entire_group_stays_an_error_across_restarts() {
    let mut fleet = Fleet::of(&["a", "b", "c"]);
    fleet.stop("a", 1);
    fleet.kill("c", 2);
    fleet.kill("b", 3);
    assert_eq!(fleet.sweep(3), ["b", "c"]);
    assert_eq!(fleet.problems(7), [SOME_LOST], "it may be a hot restart");
    assert_eq!(fleet.problems(8), [ALL_LOST]);
    assert_eq!(fleet.sweep(100 * RETENTION), ["c"]);
    assert_eq!(fleet.problems(100 * RETENTION), [ALL_LOST]);

    let seen = Observation::of(&fleet.followers, at(1), Duration::from_secs(1), s(RETENTION));
    let group = groups(&fleet.followers, &seen).remove(0);
    let text = |day: u64| group.loss(seen.now, WallTime(day * DAY)).unwrap().text();
    assert!(!text(89).contains("token") && text(93).ends_with("their token expired 3 days ago"));

    let mut fleet = fleet.restarted();
    assert_eq!(fleet.sweep(2 * RETENTION), ["c"]);
    assert_eq!(fleet.problems(2 * RETENTION), [ALL_LOST]);
    fleet.connect("d", member("d", 90), 2 * RETENTION);
    assert_eq!(fleet.sweep(2 * RETENTION), ["d"], "the group has a node again");
    assert_eq!(fleet.problems(2 * RETENTION), []);
}

#[test]
fn group_nodes_get_fifteen_minutes_to_reconnect_after_restart() {
    let mut fleet = Fleet::of(&["a", "b"]).restarted();
    assert_eq!(fleet.problems(1), [SOME_LOST]);
    fleet.connect("b", member("b", 90), 2);
    assert_eq!(fleet.sweep(RETENTION - 1), ["a", "b"]);
    assert_eq!(fleet.sweep(RETENTION), ["b"]);
}

#[test]
fn scaling_group_to_zero_is_not_an_error() {
    let mut fleet = Fleet::of(&["a", "b"]);
    fleet.kill("b", 1);
    fleet.stop("a", 60);
    assert_eq!(fleet.problems(60), [SOME_LOST]);
    assert!(fleet.sweep(60).is_empty());
}

#[test]
fn revoking_group_removes_its_nodes_and_relays() {
    let mut fleet = Fleet::default();
    let relay = Hello { relay_address: "10.0.0.1:7600".to_owned(), ..member("a", 90) };
    fleet.connect("a", relay, 0);
    fleet.kill("a", 1);
    let list = |fleet: &Fleet| {
        AnnouncedRelays::of(&fleet.followers, |_| false, s(1)).list_for(&id("x"), "iad", None)
    };
    fleet.revocation = "tradewind.revoked.group-tokens.edge";
    assert_eq!(fleet.sweep(1), ["a"]);
    assert_eq!(list(&fleet).relays.len(), 1, "it may only be cut off from the orchestrator");
    fleet.revocation = "tradewind.revoked.group.edge";
    assert!(fleet.sweep(1).is_empty());
    assert_eq!((list(&fleet).relays, list(&fleet).removed), (Vec::new(), vec![id("a")]));
}

#[test]
fn reports_expiring_or_revoked_group_token() {
    let mut fleet = Fleet::of(&["a"]);
    fleet.connect("b", member("b", 170), 0);
    assert_eq!(fleet.problems_at(0, 1, 76), []);
    assert_eq!(fleet.problems_at(0, 1, 77), [("token_expires", Severity::Warning)]);
    assert_eq!(fleet.problems_at(0, 1, 90), [("token_expires", Severity::Error)]);
    fleet.connect("a", member("a", 170), 0);
    assert_eq!(fleet.problems_at(0, 1, 90), [], "it has renewed with the next token");
    fleet.revocation = "tradewind.revoked.group-tokens.edge";
    assert_eq!(fleet.problems(0), [("token_revoked", Severity::Warning)]);
}

#[test]
fn group_depends_on_old_key_until_tokens_are_replaced() {
    let depends = |fleet: &Fleet| !groups_with_token_of(&fleet.followers, &[FIRST_KEY]).is_empty();
    let after_retirement = |fleet: &Fleet| {
        let seen = Observation::of(&fleet.followers, at(1), Duration::from_secs(1), s(1));
        let problem = groups(&fleet.followers, &seen)[0].retired_token_finding(&[FIRST_KEY]);
        problem.map(|problem| (problem.kind.as_str(), problem.severity))
    };
    let mut fleet = Fleet::of(&["a"]);
    assert!(depends(&fleet));
    assert!(depends(&fleet.restarted()), "its nodes have not connected again yet");
    assert!(groups_with_token_of(&fleet.followers, &[PublicKey([2; 32])]).is_empty());

    let mut next = member("b", 90);
    let token = GroupMembership { token_key: PublicKey([2; 32]), ..next.group().unwrap() };
    next.writes = vec![token.to_prefix()];
    fleet.connect("b", next, 0);
    assert!(depends(&fleet), "one node still has the first token");
    assert_eq!(after_retirement(&fleet), Some(("token_key_retired", Severity::Error)));
    fleet.kill("a", 1);
    assert!(!depends(&fleet));
    assert_eq!(after_retirement(&fleet), None);
}

#[test]
fn reports_expired_token_of_node_reachable_only_through_neighbours() {
    let (mut fleet, later) = (Fleet::of(&["a"]).restarted(), 2 * RETENTION);
    fleet.connect("b", member("b", 400), later);
    let indirect = IndirectReport {
        summaries: Vec::new(),
        has_alarm: false,
        node: id("a"),
        age: Duration::ZERO,
        position: at(1),
        rejected: Some(Vec::new()),
    };

    fleet.followers.indirect_reports(&id("b"), vec![indirect], at(1), s(later));
    assert_eq!(fleet.sweep(later), ["a", "b"]);

    let seen = Observation::of(&fleet.followers, at(1), Duration::from_secs(1), s(later));
    let problems =
        group_problems(&groups(&fleet.followers, &seen), |_| None, seen.now, WallTime(100 * DAY));
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert_eq!((problem.kind.as_str(), problem.severity), ("token_expires", Severity::Error));
    assert!(problem.text().contains("disconnected nodes still serve"), "{problem:?}");

    assert_eq!(fleet.sweep(later + 10), ["b"]);
}
