//! The journal, silences and notifications of one or several orchestrators, in virtual time.

use rand::RngExt;
use tempfile::TempDir;
use tradewind_control::messages::fleet::document::problems::{ProblemEntry, Silence};
use tradewind_control::messages::paging::Paging;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, Harm, Urgency};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::fleet::problem_kind::ProblemKind::*;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_test_support::seeded;

use super::journal::MAX_ENTRIES;
use super::state::{OnCall, SilenceError};

const DAY_MS: u64 = 86_400_000;

/// Orchestrators that evaluate every two seconds, and take turns at one receiver.
struct SimulatedOrchestrators {
    members: Vec<(TempDir, OnCall)>,
    now: u64,
    /// How many of them see the problems.
    observers: usize,
    is_receiver_up: bool,
    /// What the first one has logged, and what the receiver got: `+ID` or `-ID`.
    logged: Vec<String>,
    received: Vec<String>,
}

impl SimulatedOrchestrators {
    fn new(count: usize) -> SimulatedOrchestrators {
        let member = |_| {
            let directory = tempfile::tempdir().unwrap();
            let on_call = OnCall::open(directory.path(), None);
            (directory, on_call)
        };
        SimulatedOrchestrators {
            members: (0..count).map(member).collect(),
            now: 100 * DAY_MS,
            observers: count,
            is_receiver_up: true,
            logged: Vec::new(),
            received: Vec::new(),
        }
    }

    fn run(&mut self, seconds: u64, found: &[Finding]) {
        let event =
            |it: &ProblemEntry| format!("{}{}", if it.ended.is_some() { '-' } else { '+' }, it.id);
        for _ in 0..seconds / 2 {
            self.now += 2_000;
            for (at, (_, member)) in self.members.iter().enumerate() {
                let found = if at < self.observers { found } else { &[] };
                let changes = member.record(
                    found,
                    &FleetTraffic::default(),
                    |it| ProblemEntry::of(it, |_| 0),
                    self.now,
                );
                if at == 0 {
                    self.logged.extend(changes.iter().map(event));
                }
                if self.now % (10_000 * self.members.len() as u64) == 10_000 * at as u64 {
                    let notifications = member.due(self.now);
                    if self.is_receiver_up {
                        self.received.extend(notifications.iter().map(|it| event(&it.problem)));
                        member.merge(Paging { notifications, ..Paging::default() }, self.now);
                    }
                }
                let paging = member.paging.borrow().clone();
                self.members.iter().for_each(|(_, other)| other.merge(paging.clone(), self.now));
            }
        }
    }

    fn restart(&mut self, at: usize) {
        let (directory, member) = &mut self.members[at];
        member.save().unwrap();
        *member = OnCall::open(directory.path(), None);
    }

    fn silence(&self, scope: &str, name: &str, seconds: u64) -> Result<(), SilenceError> {
        let [scope, name, reason, author] = [scope, name, "work", "anna"].map(str::to_owned);
        let until = self.now + seconds * 1_000;
        self.members[0].1.set_silence(Silence {
            scope,
            name,
            since: self.now,
            until,
            reason,
            author,
        })
    }

    fn history(&self) -> Vec<ProblemEntry> {
        self.members[0].1.history(u64::MAX, self.now)
    }

    fn metrics(&self) -> String {
        let mut text = String::new();
        self.members[0].1.write_metrics(self.now, &mut text);
        text
    }
}

fn of_rules(kind: ProblemKind, ids: &[&str]) -> Vec<Finding> {
    let ids: Vec<RuleId> = ids.iter().map(|id| RuleId::parse(id).unwrap()).collect();
    Finding::each(&ids, |ids| {
        let mut found = Finding::new(Severity::Error, kind, "it fails".to_owned(), "");
        found.affected = 10.0;
        found.with_rule(ids[0].clone()).with_rules(ids)
    })
}

fn shop() -> Vec<Finding> {
    of_rules(RuleFails, &["shop"])
}

fn gone(names: &[&str]) -> Vec<Finding> {
    let nodes: Vec<NodeId> = names.iter().map(|name| NodeId::parse(name).unwrap()).collect();
    Finding::each(&nodes, |nodes| {
        Finding::new(Severity::Error, NodeGone, "gone".to_owned(), "").with_nodes(nodes)
    })
}

const ONCE: [&str; 2] = ["+rule_fails:shop", "-rule_fails:shop"];

#[test]
fn flapping_backend_is_reported_as_one_problem() {
    let mut sim = SimulatedOrchestrators::new(1);
    for _ in 0..19 {
        sim.run(6, &shop());
        sim.run(14, &[]);
    }
    assert!(sim.metrics().contains(r#"rule="shop",severity="error""#), "also during a pause");
    sim.run(50, &[]);
    assert!(sim.logged == ONCE && sim.received == ONCE, "{:?} {:?}", sim.logged, sim.received);
    assert_eq!(Vec::from_iter(sim.history().iter().map(|it| it.recurrences)), [18]);
    assert!(!sim.metrics().contains("shop"));
}

#[test]
fn brief_error_is_recorded_without_paging() {
    let mut sim = SimulatedOrchestrators::new(1);
    for _ in 0..2 {
        sim.run(14, &shop());
        sim.run(2, &[]);
        assert!(!sim.metrics().contains("shop"));
        sim.run(3_600, &[]);
    }
    assert_eq!((sim.history().len(), sim.received.len()), (2, 0));
}

#[test]
fn alert_resolves_when_error_becomes_harmless_warning() {
    let (mut sim, mut found) = (SimulatedOrchestrators::new(1), shop());
    sim.run(60, &found);
    found[0].severity = Severity::Warning;
    found[0].urgency = Urgency::Low;
    sim.run(60, &found);
    assert_eq!(sim.received, ONCE[..1], "it still costs requests");

    found[0].affected = 0.0;
    sim.run(60, &found);
    assert_eq!(sim.received, ONCE);
    assert!(sim.history()[0].is_error() && sim.history()[0].ended.is_none());
    assert!(sim.metrics().contains(r#"rule="shop",severity="warning""#));
}

#[test]
fn incident_is_reported_once_when_its_kind_changes() {
    let mut sim = SimulatedOrchestrators::new(1);
    sim.run(10, &shop());
    sim.run(60, &of_rules(RuleFails, &["blog", "shop"]));
    sim.run(120, &of_rules(RuleHangs, &["blog"]));
    assert_eq!(sim.received, ONCE[..1]);
    sim.run(60, &[]);
    assert_eq!(sim.received, ONCE);
}

#[test]
fn dead_target_alert_stays_open_when_rule_starts_failing() {
    let (mut sim, mut failing) = (SimulatedOrchestrators::new(1), shop());
    failing[0].target = Some("a".to_owned());
    let mut dead = failing[0].clone().about("a");
    (dead.kind, dead.affected) = (TargetUnreachable, 0.0);
    sim.run(60, std::slice::from_ref(&dead));
    dead.part_of = Some(failing[0].id());
    failing.push(dead);
    sim.run(120, &failing);
    assert_eq!(sim.received, ["+target_unreachable:a", "+rule_fails:shop"]);
}

#[test]
fn silencing_one_node_does_not_hide_other_node_failures() {
    let mut sim = SimulatedOrchestrators::new(2);
    sim.silence("node", "a", 3_600).unwrap();
    sim.run(60, &[gone(&["a"]), gone(&["b"])].concat());
    sim.run(120, &gone(&["a", "b", "c", "d"]));
    sim.run(120, &[gone(&["a"]), gone(&["b"])].concat());
    assert_eq!(sim.received, ["+node_gone:b", "+node_gone:c", "-node_gone:c"]);
}

#[test]
fn silence_applies_on_all_orchestrators_until_removed() {
    for (scope, name) in
        [("rule", "shop"), ("problem", "rule_fails"), ("problem", "rule_fails:shop")]
    {
        let mut sim = SimulatedOrchestrators::new(3);
        sim.silence(scope, name, 3_600).unwrap();
        sim.restart(0);
        sim.run(100, &shop());
        assert!(sim.received.is_empty() && sim.metrics().contains(r#"silenced="true""#));
        sim.silence(scope, name, 0).unwrap();
        sim.run(10, &shop());
        assert_eq!(sim.received, ONCE[..1]);
        assert_eq!(sim.silence(scope, name, 0), Err(SilenceError::NotFound));
    }
}

#[test]
fn enforces_limits_on_silences() {
    let mut sim = SimulatedOrchestrators::new(1);
    assert_eq!(sim.silence("rule", "shop", 31 * 86_400), Err(SilenceError::TooLong));
    assert_eq!(sim.silence("problem", &"a".repeat(513), 60), Err(SilenceError::BadText));

    (0..500).for_each(|number| sim.silence("rule", &format!("r{number}"), 60).unwrap());
    assert_eq!(sim.silence("rule", "shop", 60), Err(SilenceError::TooMany));

    sim.run(
        40,
        &[of_rules(RuleFails, &["r1", "shop"]), of_rules(RuleFails, &["r2", "r3"])].concat(),
    );
    assert_eq!(sim.received, ["+rule_fails:shop"]);
}

#[test]
fn reports_error_that_ended_while_webhook_was_down() {
    let mut sim = SimulatedOrchestrators::new(1);
    sim.is_receiver_up = false;
    sim.run(60, &shop());
    sim.run(600, &[]);
    sim.is_receiver_up = true;
    sim.run(60, &[]);
    assert_eq!(sim.received, ONCE[1..]);
}

#[test]
fn notifies_once_despite_restarts_and_delivery_failures() {
    let mut rng = seeded();
    for _ in 0..30 {
        let count = rng.random_range(1..=3);
        let mut sim = SimulatedOrchestrators::new(count);
        sim.observers = rng.random_range(1..=count);
        for _ in 0..6 {
            sim.is_receiver_up = rng.random();
            sim.run(rng.random_range(2..60), &shop());
            sim.restart(rng.random_range(0..count));
            sim.run(rng.random_range(0..20), &[]);
        }
        sim.is_receiver_up = true;
        sim.run(60, &shop());
        assert_eq!(sim.received, ONCE[..1]);
        sim.run(80, &[]);
        assert!(sim.logged == ONCE && sim.received == ONCE, "{:?} {:?}", sim.logged, sim.received);
    }
}

#[test]
fn flood_of_notices_does_not_evict_errors_from_journal() {
    let mut sim = SimulatedOrchestrators::new(1);
    sim.run(40, &shop());
    for round in 0..3 {
        let notice = |number| {
            Finding::new(Severity::Notice, Maintenance, String::new(), "")
                .about(format!("\"{round}\n{number}"))
        };
        sim.run(2, &Vec::from_iter((0..1_100).map(notice)));
        assert!((1_000..1_010).contains(&sim.metrics().lines().count()));
        sim.run(32, &[]);
    }

    for (days, expected) in [(6, MAX_ENTRIES), (1, 0)] {
        assert!(sim.history()[0].is_error());
        sim.now += days * DAY_MS;
        sim.run(2, &[]);
        assert_eq!(sim.history().len(), expected);
    }
}

#[test]
fn corrupt_problem_journal_is_moved_aside() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("problems.json"), "{\"form").unwrap();
    OnCall::open(directory.path(), None).save().unwrap();
    assert_eq!(
        std::fs::read(directory.path().join("problems.json.unreadable")).unwrap(),
        b"{\"form"
    );
}

#[test]
fn silencing_one_rule_does_not_hide_other_failing_rules() {
    for seconds_alone in [60, 4, 0] {
        let mut sim = SimulatedOrchestrators::new(1);
        sim.run(seconds_alone, &of_rules(RuleFails, &["blog"]));
        sim.received.clear();
        sim.silence("problem", "rule_fails:blog", 3_600).unwrap();

        sim.run(60, &of_rules(RuleFails, &["blog", "shop"]));
        assert_eq!(sim.received, ["+rule_fails:shop"]);
    }
}

#[test]
fn returning_orchestrator_does_not_report_resolved_problems() {
    let mut sim = SimulatedOrchestrators::new(2);
    sim.run(60, &shop());
    let away = sim.members.remove(0);
    sim.run(100, &[]);
    sim.members.insert(0, away);
    sim.restart(0);
    assert!(!sim.metrics().contains("shop"));
    sim.run(100, &[]);
    assert_eq!(sim.received, ONCE);
}

#[test]
fn resolved_problem_records_its_peak_impact() {
    let mut sim = SimulatedOrchestrators::new(1);
    let mut found = shop().remove(0);
    for step in 0..40 {
        let share = 0.95_f64.powi(step);
        (found.share, found.affected) = (Some(share), 10.0 * share);
        sim.run(2, std::slice::from_ref(&found));
    }
    assert!(sim.members[0].1.past(9).is_empty());
    let end = sim.now;
    for seconds in [2, 60] {
        sim.run(seconds, &[]);
        let past = sim.members[0].1.past(9);
        assert_eq!((past[0].share, past[0].affected, past[0].ended), (Some(1.0), 10.0, Some(end)));
    }
}

#[test]
fn dead_target_stays_unresolved_while_its_rule_fails() {
    let at = |kind, target: &str| {
        let mut found = of_rules(kind, &["shop"]).remove(0);
        found.target = Some(target.to_owned());
        found.about(target)
    };
    let mut sim = SimulatedOrchestrators::new(1);
    let mut dead = at(TargetUnreachable, "http://a");
    sim.run(12, &[dead.clone(), at(TargetUnreachable, "http://b")]);
    dead.part_of = Some("rule_fails:shop".to_owned());
    sim.run(60, &[shop().remove(0), dead]);
    let past = sim.members[0].1.past(9);
    assert_eq!(Vec::from_iter(past.iter().map(|it| it.target.as_deref())), [Some("http://b")]);
}

#[test]
fn low_urgency_alert_is_delayed_and_resent_on_escalation() {
    let mut sim = SimulatedOrchestrators::new(2);
    let mut found = shop();
    found[0].urgency = Urgency::Low;
    sim.run(590, &found);
    assert!(sim.received.is_empty() && sim.metrics().contains(r#"urgency="low""#));
    sim.run(20, &found);
    assert_eq!(sim.received, ONCE[..1]);

    sim.run(30, &shop());
    assert!(sim.metrics().contains(r#"urgency="high""#));
    sim.run(80, &[]);
    assert_eq!(sim.received, [ONCE[0], ONCE[0], ONCE[1]]);
}

#[test]
fn muted_rule_is_recorded_but_never_alerts() {
    let mut sim = SimulatedOrchestrators::new(1);
    let mut found = shop();
    found[0].urgency = Urgency::Muted;
    sim.run(1_200, &found);
    assert!(sim.received.is_empty() && sim.metrics().contains(r#"silenced="true""#));
    assert!(sim.history()[0].is_error());
}

#[test]
fn problem_stays_open_when_journal_overflows() {
    let mut sim = SimulatedOrchestrators::new(1);
    sim.run(40, &shop());
    let others = (0..=MAX_ENTRIES).flat_map(|number| of_rules(RuleFails, &[&format!("r{number}")]));
    sim.run(60, &Vec::from_iter(others.chain(shop())));
    assert!(sim.received.iter().all(|it| it.starts_with('+')) && sim.received.len() > 100);
    assert!(sim.metrics().contains(r#"rule="shop""#));
}

#[test]
fn problem_ending_without_traffic_is_not_marked_recovered() {
    let mut sim = SimulatedOrchestrators::new(1);
    let mut found = [shop(), gone(&["a"])].concat();
    found[0].harm = Some(Harm::default());
    sim.run(40, &found);
    sim.run(60, &[]);
    assert_eq!(
        Vec::from_iter(sim.history().into_iter().filter_map(|it| it.resolution)),
        ["no_traffic", "recovered"]
    );
}

#[test]
fn upgrade_does_not_resend_alerts_for_open_problems() {
    let stored = include_str!("../../../tests/data/released/problems-3c704b9.json");
    let mut sim = SimulatedOrchestrators::new(1);
    let (directory, member) = &mut sim.members[0];
    std::fs::write(directory.path().join("problems.json"), stored).unwrap();
    *member = OnCall::open(directory.path(), None);
    sim.now = member.paging.borrow().notifications[0].created.next_multiple_of(10_000);
    assert_eq!(member.silences(sim.now)[0].name, "clock");

    sim.run(60, &of_rules(RuleFails, &["blog", "shop"]));
    assert_eq!(sim.received, [""; 0]);
    sim.run(80, &[]);
    assert_eq!(sim.received, ["-rule_fails:blog"]);
    let failures = sim.history().into_iter().filter(|it| it.id.starts_with("rule_fails"));
    assert_eq!(Vec::from_iter(failures.map(|it| it.rules)), [["blog", "shop"]]);
}

#[test]
fn alert_metrics_ignore_brief_spikes_and_trailing_symptoms() {
    let mut sim = SimulatedOrchestrators::new(1);
    let mut dead = of_rules(TargetUnreachable, &["shop"]);
    dead[0].part_of = Some("rule_fails:shop".to_owned());
    sim.run(12, &[shop(), dead.clone()].concat());
    assert!(!sim.metrics().contains(r#"urgency="high""#));

    sim.run(60, &[shop(), dead.clone()].concat());
    dead[0].part_of = None;
    sim.run(10, &dead);
    assert!(!sim.metrics().contains(r#"problem_open_seconds{kind="target_unreachable""#));
}

#[test]
fn expiring_certificate_is_posted_early_then_as_urgent_and_again_on_expiry() {
    let expiring = |severity, urgency| {
        let mut found = Finding::new(severity, CertificateExpires, "it expires".to_owned(), "");
        found.has_deadline = severity == Severity::Warning;
        found.urgency = urgency;
        [found.about("shop")]
    };
    let mut sim = SimulatedOrchestrators::new(1);

    sim.run(700, &expiring(Severity::Warning, Urgency::Low));
    assert_eq!(sim.received.len(), 1);
    assert!(sim.metrics().contains(r#"severity="warning",silenced="false",urgency="low""#));

    sim.run(40, &expiring(Severity::Warning, Urgency::High));
    assert_eq!(sim.received.len(), 2);
    assert!(sim.metrics().contains(r#"severity="warning",silenced="false",urgency="high""#));

    sim.run(700, &expiring(Severity::Error, Urgency::High));
    assert_eq!(sim.received, ["+certificate_expires:shop"; 3]);
}
