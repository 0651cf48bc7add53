//! Regional events, stopped targets and ended nodes are reported as what they are.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::{NodeId, Revision, RuleId, Version};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{Outcomes, RuleOutcomes, Symptom, TargetError};
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
use tradewind_model::reports::traffic::{
    Attempts, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};
use tradewind_model::rule::Action;
use tradewind_model::rule::outline::Outline;
use tradewind_model::samples::{forwarding, hello, id, s, with_details};

use crate::fleet::followers::Followers;
use crate::fleet::problem::Finding;
use crate::problems::assessment::presentation::{headline, shown};
use crate::problems::lost_clients::ended_nodes::{stopped_node_problem, stranded_by_shutdown};
use crate::problems::traffic_problems::traffic_problems;
use crate::refusals::changes::{PastVersion, Versions};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{Overview, Rules};

/// The second in which each fault begins.
const ONSET: u64 = 100;

/// One node in fra, and rules with their own targets in fra and iad.
struct Fleet {
    rules: Rules,
    traffic: FleetTraffic,
    now: u64,
}

impl Fleet {
    fn of(count: u16) -> Fleet {
        let rule = |number: u16| {
            let mut rule = forwarding(&[1, 1]);
            let Action::Forward(targets) = &mut rule.action else { unreachable!() };
            for (target, region) in targets.iter_mut().zip(["fra", "iad"]) {
                target.address.port += 10 * number;
                region.clone_into(&mut target.region);
            }
            (id(&format!("r{number}")), (Version::FIRST, Arc::new(rule)))
        };

        let mut fleet = Fleet {
            rules: (0..count).map(rule).collect(),
            traffic: FleetTraffic::default(),
            now: 0,
        };
        fleet.run(ONSET, &[answering(0, 20)], |_| ());
        fleet
    }

    /// Each rule gets ten requests a second, which fail unless one of the `targets` answers.
    fn run(&mut self, seconds: u64, targets: &[TargetTraffic], edit: impl Fn(&mut RuleOutcomes)) {
        let succeeded = targets.iter().map(|it| it.attempts.succeeded).sum();
        let failed = 10_u64.saturating_sub(succeeded);
        let requests = Requests { answered: 10, failed };
        let mut details = NodeDetails::default();
        let mut summary =
            TrafficSummary { window: Duration::from_secs(1), ..TrafficSummary::default() };
        for (id, (version, rule)) in &self.rules {
            let (version, targets) = (Some(*version), targets.to_vec());
            if targets[0].attempts.unconnected > 0 {
                details
                    .target_errors
                    .push((rule.targets()[0].address.to_string(), TargetError::Refused));
            }
            summary.rule_mut(id).traffic =
                Some(RuleTraffic { version, requests, failed_with: 502, targets });

            let mut of_rule = RuleOutcomes {
                outcomes: Outcomes::from(requests),
                ended: 10,
                ..RuleOutcomes::default()
            };
            edit(&mut of_rule);
            summary.rule_mut(id).outcomes = Some(of_rule);
        }
        summary.details = Some(details);

        for _ in 0..seconds {
            self.traffic.add_summary(&node("fra1"), "fra", &summary, s(self.now));
            self.now += 1;
        }
    }

    fn lines(&self, versions: &Versions) -> Vec<Finding> {
        let overview = Overview::for_problems(&self.traffic, &self.rules, s(self.now));
        shown(&traffic_problems(&overview, &self.traffic, &self.rules, versions, s(self.now)))
    }

    /// Whether a problem says that a region is slow. Panics if nothing is reported as slow.
    fn blames_region(&self) -> bool {
        let lines = Vec::from_iter(self.lines(&Versions::new()).iter().map(Finding::line));
        assert!(lines.iter().any(|it| it.contains("slow")), "{lines:?}");
        lines.iter().any(|it| it.contains("is slow for") || it.contains("load on region"))
    }

    /// An edit of `r0` in the second `at`, from the target `before` to the target `after`.
    fn edit(&self, at: u64, before: &str, after: &str) -> Versions {
        let version = |number: u64, age: u64, target: &str| PastVersion {
            version: Version::new(number).unwrap(),
            revision: Revision(number),
            age: Duration::from_secs(age),
            author: String::new(),
            sync_source: None,
            outline: Some(Outline::default()),
            targets: [target.to_owned()].into(),
            is_first: number == 1,
            is_staged: false,
            has_moved_protection: false,
        };
        [(
            RuleId::parse("r0").unwrap(),
            vec![version(2, self.now - at, after), version(1, 9_000, before)],
        )]
        .into()
    }
}

fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

fn answering(number: u32, ms: u64) -> TargetTraffic {
    responses(number, ms, 10)
}

fn answering_once(number: u32, ms: u64) -> TargetTraffic {
    responses(number, ms, 1)
}

fn responses(number: u32, ms: u64, succeeded: u64) -> TargetTraffic {
    let mut latencies = Latencies::default();
    latencies.add(Latencies::bucket(Duration::from_millis(ms)), succeeded);
    let attempts = Attempts { succeeded, ..Attempts::default() };
    TargetTraffic { number, attempts, latencies, state: TargetCondition::Used }
}

fn refusing() -> TargetTraffic {
    let attempts = Attempts { unconnected: 10, ..Attempts::default() };
    TargetTraffic {
        number: 0,
        attempts,
        latencies: Latencies::default(),
        state: TargetCondition::Ejected,
    }
}

#[test]
fn slow_region_is_one_problem_that_blames_no_edit() {
    let mut fleet = Fleet::of(5);
    fleet.run(30, &[answering(0, 600), answering_once(1, 110)], |_| ());

    let [line] = &fleet.lines(&fleet.edit(ONSET - 2, "a", "a"))[..] else { panic!("not one line") };
    assert!(line.text().starts_with("region fra is slow for 5 rules"), "{}", line.text());
    assert_eq!(line.revision, None);
}

#[test]
fn slow_region_is_blamed_after_its_traffic_has_left() {
    let mut fleet = Fleet::of(5);
    fleet.run(20, &[answering(0, 3_000)], |_| ());
    fleet.run(60, &[answering(1, 110)], |_| ());

    assert!(fleet.blames_region());
}

#[test]
fn slow_region_is_blamed_if_rules_have_no_other() {
    let mut fleet = Fleet::of(5);
    for (_, rule) in fleet.rules.values_mut() {
        let Action::Forward(targets) = &mut Arc::make_mut(rule).action else { unreachable!() };
        "fra".clone_into(&mut targets[1].region);
    }
    fleet.run(30, &[answering(0, 3_000)], |_| ());

    assert!(fleet.blames_region());
}

#[test]
fn equally_slow_regions_are_not_blamed() {
    let mut fleet = Fleet::of(5);
    fleet.run(30, &[answering(0, 3_000), answering_once(1, 3_100)], |_| ());

    assert!(!fleet.blames_region());
    let lines = fleet.lines(&fleet.edit(ONSET - 2, "a", "a"));
    assert!(lines.iter().all(|it| it.revision.is_none()), "{lines:?}");
}

#[test]
fn equally_slow_regions_are_not_blamed_after_recovery() {
    let mut fleet = Fleet::of(5);
    fleet.run(30, &[answering(0, 3_000), answering_once(1, 3_100)], |_| ());
    fleet.run(60, &[answering(1, 110)], |_| ());

    assert!(!fleet.blames_region());
}

#[test]
fn region_is_not_blamed_on_outdated_latencies_of_others() {
    let mut fleet = Fleet::of(5);
    fleet.run(20, &[answering(0, 20), answering_once(1, 110)], |_| ());
    fleet.run(30, &[answering(0, 3_000)], |_| ());

    assert!(!fleet.blames_region());
}

#[test]
fn dead_region_is_one_problem_that_says_where_its_traffic_went() {
    let mut fleet = Fleet::of(2);
    fleet.run(15, &[refusing(), answering(1, 110)], |_| ());

    let [line] = &fleet.lines(&Versions::new())[..] else { panic!("not one line") };
    let title = "has no working target; its traffic goes to iad";
    assert_eq!(headline(line), Some(("region fra".to_owned(), title.to_owned())));
}

#[test]
fn rollback_is_suggested_only_if_it_can_help() {
    let mut fleet = Fleet::of(1);
    fleet.run(15, &[refusing()], |_| ());
    let blame = |at, before| {
        let line = fleet.lines(&fleet.edit(at, before, "new")).remove(0);
        (line.revision.is_some(), line.command.unwrap())
    };

    assert_eq!(blame(ONSET - 1, "old"), (true, "tradewind rule rollback r0 --to 1".to_owned()));
    assert_eq!(
        blame(ONSET - 8, "old"),
        (true, "tradewind rule history r0".to_owned()),
        "it worked"
    );
    assert_eq!(
        blame(ONSET - 1, "new"),
        (false, "tradewind rule history r0".to_owned()),
        "same target"
    );
}

#[test]
fn auth_service_denials_are_not_reported() {
    for (denials, problems) in [(10, 0), (0, 1)] {
        let mut fleet = Fleet::of(1);
        fleet.run(40, &[answering(0, 20)], |rule| {
            rule.outcomes[Symptom::Rejected] = 10;
            rule.events[RuleCounter::AuthDenials] = denials;
        });
        assert_eq!(fleet.lines(&Versions::new()).len(), problems);
    }
}

#[test]
fn shutdown_is_reported_if_open_connections_do_not_reappear() {
    let is_reported = |before: &[u32], after: &[u32]| {
        let mut traffic = FleetTraffic::default();
        let summary =
            TrafficSummary { window: Duration::from_secs(1), ..TrafficSummary::default() };
        let with = |tags: &[u32]| NodeDetails { clients: tags.to_vec(), ..NodeDetails::default() };
        for second in 0..ONSET + 25 {
            let lists = [("a", &[1, 2, 3][..]), ("b", before)];
            for (name, tags) in if second < ONSET { lists.to_vec() } else { vec![("b", after)] } {
                traffic.add_summary(
                    &node(name),
                    "",
                    &with_details(&summary, &with(tags)),
                    s(second),
                );
            }
        }
        stranded_by_shutdown(&traffic, &node("a"), s(ONSET), s(ONSET + 25)).is_some()
    };

    assert!(is_reported(&[9], &[9]));
    assert!(!is_reported(&[9], &[1, 3, 9]), "they have moved");
    assert!(!is_reported(&[1, 2, 3], &[1, 2, 3]), "these are load balancers");
}

#[test]
fn short_drain_of_a_shutdown_does_not_count_as_a_drain() {
    let mut traffic = FleetTraffic::default();
    let details = NodeDetails { clients: vec![1, 2, 3], ..NodeDetails::default() };
    for second in 0..ONSET {
        traffic.add_summary(
            &node("a"),
            "",
            &with_details(&TrafficSummary::default(), &details),
            s(second),
        );
    }

    let mut followers = Followers::default();
    followers.hello(hello("a"), s(0)).unwrap();
    let mut stopped = followers.get(&node("a")).unwrap().clone();
    (stopped.stream, stopped.shut_down, stopped.lost) = (None, true, Some(s(ONSET)));
    for (drained_at, is_reported) in [(ONSET - 5, true), (0, false)] {
        stopped.since.draining = Some(s(drained_at));
        assert_eq!(stopped_node_problem(&traffic, &stopped, s(ONSET + 25)).is_some(), is_reported);
    }
}
