//! Which refusals of the rule `shop` are a problem, on both sides of each threshold.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;

use tradewind_model::ids::{NodeId, Revision, RuleId, Version};
use tradewind_model::login::{AuthFault, AuthProblem};
use tradewind_model::moment::Moment;
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals,
};
use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
use tradewind_model::reports::traffic::RefusedClient;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, Protection, ProtectionKind};

use super::{Versions, refusal_problems, suspects};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;
use crate::refusals::changes::PastVersion;
use crate::traffic::fleet_traffic::FleetTraffic;

/// Client addresses, as numbers.
const MANY: Range<u32> = 0xcb00_7100..0xcb00_7140;
const FEW: Range<u32> = 0xc633_6401..0xc633_6404;
const ONE: Range<u32> = 0xc633_6401..0xc633_6402;
const LOAD_BALANCER: Range<u32> = 0x0a00_0005..0x0a00_0006;

/// One node with the rule `shop`, and the history of what refuses its requests.
struct SimulatedNode {
    traffic: FleetTraffic,
    second: u64,
    cause: RefusalCause,
    subject: RuleId,
    /// Each with its second, the newest first.
    versions: Vec<(u64, PastVersion)>,
    /// The clients that a rate limit admits.
    admitted: Range<u32>,
    /// The versions of other rules than the subject.
    others: Versions,
    /// What the node reports about its password files and keys.
    auth_problems: Vec<AuthProblem>,
    auth_failure: Option<&'static str>,
}

fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from_bits(number).into()
}

fn site(kind: ProtectionKind, settings: &'static str) -> Option<Outline> {
    let protections = vec![Protection {
        kind,
        when: Vec::new(),
        settings: settings.into(),
        admits_strangers: false,
    }];
    Some(Outline { is_site: true, protections, ..Outline::default() })
}

fn access(settings: &'static str) -> Option<Outline> {
    site(ProtectionKind::Access, settings)
}

fn rule_for(host: &str) -> Option<Outline> {
    Some(Outline { hosts: vec![HostPattern::Exact(host.to_owned())], ..Outline::default() })
}

impl SimulatedNode {
    fn new(cause: RefusalCause) -> SimulatedNode {
        let subject = id(if cause == RefusalCause::NoRule { "shop" } else { "office" });
        let (traffic, versions) = (FleetTraffic::default(), Vec::new());
        let (others, auth_problems) = (Versions::new(), Vec::new());
        SimulatedNode {
            traffic,
            second: 10_000,
            cause,
            subject,
            versions,
            admitted: 0..0,
            others,
            auth_problems,
            auth_failure: None,
        }
    }

    /// After five minutes with 100 served requests a second, a commit creates this.
    fn after_commit(cause: RefusalCause, outline: Option<Outline>) -> SimulatedNode {
        let mut node = SimulatedNode::new(cause);
        node.run(300, 100, 0, MANY);
        node.commit(outline);
        node
    }

    fn now(&self) -> Moment {
        Moment::START + Duration::from_secs(self.second)
    }

    fn commit(&mut self, outline: Option<Outline>) -> &mut PastVersion {
        let number = self.versions.len() as u64 + 1;
        let version = PastVersion {
            version: Version::new(number).unwrap(),
            revision: Revision(40 + number),
            age: Duration::ZERO,
            author: "anna".to_owned(),
            sync_source: None,
            outline,
            is_first: number == 1,
            is_staged: false,
            has_moved_protection: false,
            targets: Default::default(),
        };
        self.versions.insert(0, (self.second, version));
        &mut self.versions[0].1
    }

    /// Each second has this many served requests, and this many refused ones of these clients.
    fn run(&mut self, seconds: u64, served: u64, refused: u64, clients: Range<u32>) {
        let is_unmatched = self.cause == RefusalCause::NoRule;
        let answered = served + if is_unmatched { 0 } else { refused };
        let mut rule = RuleRefusals { answered, ..RuleRefusals::default() };
        self.admitted.clone().for_each(|client| rule.limited.insert(address(client), 0, false));
        let mut summary = TrafficSummary { window: Duration::from_secs(1), ..Default::default() };
        summary.auth_problems.clone_from(&self.auth_problems);
        if refused > 0 {
            let mut set = ClientSet::default();
            for client in clients.map(address) {
                set.merge(ClientSet::of(client));
                rule.limited.insert(client, 0, true);
                summary.refused.push(RefusedClient {
                    rule: self.subject.clone(),
                    limit: "5/s".to_owned(),
                    client: client.to_string(),
                    requests: 1,
                    is_dry_run: false,
                });
            }
            summary.refused.truncate(4);
            let by = (!is_unmatched).then(|| self.subject.clone());
            let reason = RefusalReason { cause: self.cause, by };
            rule.causes.push(Refusals { reason, requests: refused, clients: set });
        }
        summary.refusals = Some(RefusalSummary::default());
        summary.details = self.auth_failure.map(|_| NodeDetails::default());
        let entry = summary.rule_mut(&id("shop"));
        entry.refusals = Some(rule);
        entry.auth_failure = self.auth_failure.map(str::to_owned);
        for _ in 0..seconds {
            self.traffic.add_summary(&NodeId::parse("fra1").unwrap(), "fra", &summary, self.now());
            self.second += 1;
        }
    }

    /// One request a minute.
    fn run_quietly(&mut self, minutes: u64, is_refused: bool) {
        for _ in 0..minutes {
            self.second += 59;
            self.run(1, u64::from(!is_refused), u64::from(is_refused), ONE);
        }
    }

    fn problem(&self) -> Option<Finding> {
        let aged = self.versions.iter().map(|(second, version)| PastVersion {
            age: version.age + Duration::from_secs(self.second - second),
            ..version.clone()
        });
        let mut versions = self.others.clone();
        if suspects(&self.traffic, self.now()).contains(&self.subject) {
            versions.insert(self.subject.clone(), aged.collect());
        }
        let mut problems = refusal_problems(&self.traffic, &versions, self.now());
        assert!(problems.len() <= 1, "{problems:?}");
        problems.pop()
    }

    fn severity(&self) -> Option<Severity> {
        self.problem().map(|problem| problem.severity)
    }

    fn is_error(&self) -> bool {
        self.severity() == Some(Severity::Error)
    }

    fn command(&self) -> String {
        self.problem().expect("there is a problem").command.expect("it has a command")
    }
}

#[test]
fn lockout_by_new_site_is_reported_within_seconds() {
    let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("office"));
    let began = node.now();

    node.run(2, 0, 100, MANY);
    assert_eq!(node.problem(), None, "two seconds of evidence are too few");

    node.run(3, 0, 100, MANY);
    let problem = node.problem().unwrap();
    assert_eq!(
        problem.line(),
        "site office refuses all requests for shop since revision 41 by anna: its access filter \
         denies the requests; 0 % were refused before; the site has no match.hosts, so it applies \
         to every host; next: if this is unintended, undo this change: tradewind rule delete office"
    );
    assert_eq!((problem.kind.as_str(), problem.severity), ("refusals_rose", Severity::Error));
    assert_eq!((problem.rule, problem.revision), (Some(id("office")), Some(Revision(41))));
    assert_eq!(problem.since, Some(began));

    node.commit(None);
    assert_eq!(node.problem(), None, "the undo ends it at once");
}

#[test]
fn refusals_after_commit_are_excluded_from_baseline() {
    let mut node = SimulatedNode::new(RefusalCause::Access);
    node.run(5, 100, 0, MANY);
    node.commit(access("office"));
    node.run(1, 70, 30, MANY);
    node.run(10, 0, 100, MANY);
    let text = node.problem().unwrap().text();
    assert!(text.contains("; 0 % were refused before"), "{text}");
}

#[test]
fn lockout_severity_decreases_over_time() {
    let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("office"));
    for (seconds, severity) in [
        (1_799, Severity::Error),
        (1, Severity::Warning),
        (1_799, Severity::Warning),
        (1, Severity::Notice),
    ] {
        node.run(seconds, 0, 100, MANY);
        assert_eq!(node.severity(), Some(severity), "at {}", node.second);
    }
    node.second += 17;
    assert!(node.problem().is_some());
    node.second += 1;
    assert_eq!(node.problem(), None, "the clients have stopped coming");
}

#[test]
fn low_refusal_rate_is_not_an_error() {
    for (refused, is_error) in [(3, false), (15, true)] {
        let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("office"));
        node.run(60, 100 - refused, refused, MANY);
        assert_eq!(node.is_error(), is_error, "{refused}");
    }
}

#[test]
fn refusing_extra_traffic_is_not_an_error() {
    for clients in [MANY, FEW, LOAD_BALANCER] {
        let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("deny /.git"));
        for _ in 0..60 {
            node.run(1, 95, 5_000, clients.clone());
            assert!(!node.is_error(), "{:?}", node.problem());
        }
    }
}

#[test]
fn banning_clients_is_an_error_only_if_few_remain() {
    for (served, is_error) in [(20, false), (5, true)] {
        let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("deny them"));
        node.run(60, served, 100 - served, FEW);
        assert_eq!(node.is_error(), is_error, "{served}");
    }
}

#[test]
fn partial_lockout_of_returning_clients_stays_an_error() {
    let mut node = SimulatedNode::new(RefusalCause::Access);
    node.run(300, 3, 0, MANY);
    node.commit(access("office"));
    let mut refuse_next_client = |visit: u32| {
        let client = MANY.start + visit;
        node.run(1, 1, 2, client..client + 1);
        node.is_error()
    };

    let verdicts = Vec::from_iter((0..60).map(&mut refuse_next_client));

    assert!(verdicts[30..].iter().all(|is_error| *is_error), "{verdicts:?}");
}

#[test]
fn refusals_long_after_commit_are_not_blamed_on_it() {
    for (delay, is_staged, is_blamed) in
        [(10, false, true), (11, false, false), (60, false, false), (900, true, true)]
    {
        let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("office"));
        node.versions[0].1.is_staged = is_staged;
        node.run(delay, 100, 0, MANY);
        node.run(20, 0, 100, MANY);
        assert_eq!(node.problem().unwrap().revision.is_some(), is_blamed, "{delay}");
    }
}

#[test]
fn lockout_without_baseline_is_judged_by_client_addresses() {
    let new_rule = access("office").map(|site| Outline { is_site: false, ..site });
    let hosts = vec![HostPattern::Exact("shop".to_owned())];
    let site_of_one_host = access("office").map(|site| Outline { hosts, ..site });

    for (outline, served, clients, is_error) in [
        (access("office"), 0, MANY, true),
        (site_of_one_host, 0, MANY, false),
        (access("office"), 0, LOAD_BALANCER, true),
        (access("office"), 0, FEW, false),
        (access("office"), 9, LOAD_BALANCER, true),
        (access("office"), 11, LOAD_BALANCER, false),
        (new_rule.clone(), 0, LOAD_BALANCER, false),
        (new_rule, 0, MANY, false),
    ] {
        let mut node = SimulatedNode::new(RefusalCause::Access);
        node.commit(outline);
        node.second += 600;
        node.run(10, served, 100 - served, clients.clone());

        assert_eq!(node.is_error(), is_error, "{served} served, {clients:?}");
    }
}

#[test]
fn finds_commit_behind_lockout_after_orchestrator_restart() {
    let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("everybody"));
    node.run(100, 100, 0, MANY);
    node.commit(access("office"));
    node.run(100, 0, 100, MANY);
    node.traffic = FleetTraffic::default();
    node.run(3, 0, 100, LOAD_BALANCER);
    assert_eq!(node.command(), "tradewind rule rollback office --to 1");
}

#[test]
fn commit_before_startup_is_blamed_only_for_recent_total_lockout() {
    for (age, served, is_error) in [(290, 0, true), (291, 0, false), (60, 100, false)] {
        let mut node = SimulatedNode { second: 0, ..SimulatedNode::new(RefusalCause::Access) };
        node.commit(access("office")).age = Duration::from_secs(age);
        node.run(4, served, 100 - served, LOAD_BALANCER);
        node.run(6, 0, 100, LOAD_BALANCER);
        assert_eq!(node.is_error(), is_error, "{age} s old, {served} served");
    }
}

#[test]
fn finished_rollout_is_not_blamed_after_serving_requests() {
    for (delay, is_blamed) in [(0, true), (60, false)] {
        let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("office"));
        node.versions[0].1.is_staged = true;
        node.run(60, 100, 0, MANY);
        node.commit(access("office"));
        node.run(delay, 100, 0, MANY);
        node.run(20, 0, 100, MANY);
        assert_eq!(node.problem().unwrap().revision.is_some(), is_blamed, "{delay}");
    }
}

#[test]
fn site_version_for_other_hosts_is_not_blamed() {
    let on = |host: &str| {
        let hosts = vec![HostPattern::Exact(host.to_owned())];
        access("office").map(|site| Outline { hosts, ..site })
    };
    for (rule, command) in [
        (rule_for("shop"), "tradewind rule rollback office --to 1"),
        (Some(Outline::default()), "tradewind rule delete office"),
    ] {
        let mut node = SimulatedNode::after_commit(RefusalCause::Access, on("wiki"));
        let shop = PastVersion { outline: rule, ..node.commit(on("shop")).clone() };
        node.others.insert(id("shop"), vec![shop]);
        node.run(10, 0, 100, MANY);
        assert_eq!(node.command(), command);
    }
}

#[test]
fn suggests_fixing_new_rule_that_refuses_all_requests() {
    let mut node =
        SimulatedNode { subject: id("shop"), ..SimulatedNode::new(RefusalCause::Authentication) };
    let rule = site(ProtectionKind::Authentication, "anna");
    node.commit(rule.map(|site| Outline { is_site: false, ..site }));
    node.run(10, 0, 100, MANY);
    let text = node.problem().unwrap().text();
    assert!(text.starts_with("rule shop refuses all of its requests since revision 41"), "{text}");
    assert_eq!(node.command(), "tradewind get shop");
}

#[test]
fn sudden_auth_failures_are_reported_without_config_change() {
    let keys = site(ProtectionKind::Authentication, "issuer");
    let mut node = SimulatedNode::after_commit(RefusalCause::Authentication, keys);
    node.run(60, 100, 0, MANY);
    let began = node.now();
    node.run(20, 0, 100, MANY);
    let problem = node.problem().unwrap();
    assert_eq!((problem.kind.as_str(), problem.severity), ("credentials_refused", Severity::Error));
    assert_eq!((problem.revision, problem.since), (None, Some(began)));
    assert!(problem.next.contains("`auth_failure`"), "{}", problem.next);

    for (rule, is_named) in [("blog", false), ("office", true)] {
        node.auth_problems = vec![AuthProblem {
            fault: AuthFault::StaleKeys,
            source: "https://id.example/keys".to_owned(),
            cause: "connection refused".to_owned(),
            rule: id(rule),
            failing_rules: Vec::new(),
        }];
        node.run(1, 0, 100, MANY);
        let problem = node.problem().unwrap();
        assert_eq!(
            problem.text().contains("https://id.example/keys"),
            is_named,
            "{}",
            problem.text()
        );
        assert_eq!(problem.next.contains("the issuer is up"), is_named, "{}", problem.next);
    }
}

#[test]
fn auth_lockout_report_includes_failure_reason() {
    for clients in [MANY, FEW] {
        let mut node = SimulatedNode::new(RefusalCause::Authentication);
        node.run(300, 100, 0, clients.clone());
        node.auth_failure = Some("certificate_expired");
        node.run(20, 0, 100, clients);
        let text = node.problem().unwrap().text();
        assert!(text.ends_with("credentials (auth_failure certificate_expired)"), "{text}");
    }
}

#[test]
fn lockout_by_missing_audience_names_the_field_to_add() {
    let mut node = SimulatedNode::new(RefusalCause::Authentication);
    node.run(300, 100, 0, MANY);

    node.auth_failure = Some("audience_not_configured");
    node.run(20, 0, 100, MANY);

    let problem = node.problem().unwrap();
    assert!(problem.next.contains("set `audience`"), "{}", problem.next);
}

#[test]
fn password_guessing_is_not_reported_as_lockout() {
    for (before, served, clients) in [(0, 0, MANY), (100, 100, MANY), (100, 0, FEW)] {
        let mut node = SimulatedNode::new(RefusalCause::Authentication);
        node.run(60, before, 0, MANY);
        node.run(20, served, 5_000, clients);
        assert!(!node.is_error(), "{:?}", node.problem());
    }
}

#[test]
fn lockout_is_blamed_on_auth_service_change() {
    for (service, command) in [("login", Some("tradewind rule rollback login --to 1")), ("x", None)]
    {
        let mut node = SimulatedNode::new(RefusalCause::Authentication);
        let protected = site(ProtectionKind::Authentication, "login");
        let protected = protected.map(|site| Outline { auth_rules: vec![id("login")], ..site });
        let first = node.commit(protected).clone();
        node.run(300, 100, 0, MANY);
        node.run(10, 0, 100, MANY);

        let old =
            PastVersion { outline: rule_for("login"), age: Duration::from_secs(310), ..first };
        let new = PastVersion {
            version: Version::new(2).unwrap(),
            revision: Revision(61),
            age: Duration::from_secs(10),
            is_first: false,
            ..old.clone()
        };
        node.others.insert(id(service), vec![new, old]);

        let problem = node.problem().unwrap();
        assert_eq!(problem.command.as_deref(), command);
        assert_eq!(problem.revision, command.map(|_| Revision(61)));
    }
}

#[test]
fn lockout_caused_by_sync_points_to_its_source() {
    let mut node = SimulatedNode::after_commit(RefusalCause::NoRule, rule_for("shop"));
    node.run(30, 100, 0, MANY);
    node.commit(None).sync_source = Some("the Docker daemon on vm".to_owned());
    node.run(10, 0, 100, MANY);
    let problem = node.problem().unwrap();
    let end = "since revision 42 by the sync with the Docker daemon on vm, which deleted it";
    assert!(problem.text().ends_with(end), "{}", problem.text());
    assert!(problem.next.contains("container's state"), "{}", problem.next);
    assert_eq!(problem.command, None);
}

#[test]
fn detects_lockout_at_one_request_per_minute() {
    let mut node = SimulatedNode::new(RefusalCause::Access);
    node.run_quietly(30, false);
    node.commit(access("office"));
    node.run_quietly(4, true);
    assert_eq!(node.problem(), None);
    for _ in 0..20 {
        node.run_quietly(1, true);
        assert!(node.is_error(), "at {}", node.second);
    }
    node.second += 58;
    assert!(node.is_error(), "also between two requests");
}

#[test]
fn detects_lockout_in_first_second_of_traffic() {
    for refused in [5, 10, 20] {
        let mut node = SimulatedNode::new(RefusalCause::Access);
        node.commit(access("office"));
        node.run(1, 10, refused, LOAD_BALANCER);
        node.run(20, 0, 50, LOAD_BALANCER);
        assert_eq!(node.severity(), Some(Severity::Error), "10 served and {refused} refused");
    }
}

#[test]
fn scanner_on_quiet_rule_is_not_reported_as_lockout() {
    let mut node = SimulatedNode::new(RefusalCause::Access);
    node.run_quietly(30, false);
    node.commit(access("deny /.git"));
    for _ in 0..90 {
        node.run(1, 0, 10, FEW);
        assert_eq!(node.problem(), None);
    }
}

#[test]
fn later_edits_are_not_blamed_for_existing_lockout() {
    let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("everybody"));
    node.run(30, 100, 0, MANY);
    node.commit(access("office"));
    node.run(30, 0, 100, MANY);

    node.commit(access("office"));
    assert_eq!(node.problem().unwrap().revision, Some(Revision(42)));

    node.commit(access("another office"));
    for seconds in [10, 600] {
        node.run(seconds, 0, 100, MANY);
        let problem = node.problem().unwrap();
        assert_eq!(problem.revision, Some(Revision(42)));
        assert!(problem.next.ends_with("all later changes: tradewind rule rollback office --to 1"));
    }

    node.commit(access("everybody"));
    node.run(30, 30, 70, MANY);
    assert_eq!(
        node.problem().unwrap().revision,
        None,
        "a change that was undone is not blamed again"
    );
}

#[test]
fn unrelated_edit_of_old_site_is_not_blamed() {
    let mut node = SimulatedNode::new(RefusalCause::Access);
    node.commit(access("office"));
    node.second += 3_600;
    node.run(100, 100, 0, MANY);
    node.commit(access("office"));
    node.run(20, 0, 100, MANY);
    let problem = node.problem().unwrap();
    assert_eq!(
        (problem.kind.as_str(), problem.severity, problem.revision),
        ("refusals_rose", Severity::Error, None)
    );
}

#[test]
fn new_password_is_reported_until_clients_sign_in() {
    let password = site(ProtectionKind::Authentication, "anna");
    let mut node = SimulatedNode::after_commit(RefusalCause::NoCredentials, password.clone());
    node.run(10, 19, 81, MANY);
    assert!(node.is_error());
    node.run(5, 21, 79, MANY);
    assert_eq!(node.problem(), None);

    let mut node = SimulatedNode::new(RefusalCause::NoCredentials);
    node.commit(password);
    node.run(60, 0, 1, LOAD_BALANCER);
    assert_eq!(node.problem(), None, "nobody was served before");
}

#[test]
fn suggests_rollback_when_rule_change_causes_404s() {
    for (outline, what) in
        [(None, "deleted it"), (rule_for("shpo"), "changed its match conditions")]
    {
        let mut node = SimulatedNode::after_commit(RefusalCause::NoRule, rule_for("shop"));
        node.run(30, 100, 0, MANY);
        node.commit(outline);
        node.run(10, 0, 100, MANY);
        let text = "all requests for shop get 404 (no rule matches) since revision 42 by anna";
        assert_eq!(node.problem().unwrap().text(), format!("{text}, which {what}"));
        assert_eq!(node.command(), "tradewind rule rollback shop --to 1");
    }
}

#[test]
fn rollback_advice_targets_latest_working_version() {
    let mut node = SimulatedNode::after_commit(RefusalCause::NoRule, rule_for("shop"));
    node.run(30, 100, 0, MANY);
    node.commit(rule_for("shpo"));
    node.run(5, 0, 100, MANY);
    node.commit(rule_for("shop"));
    node.commit(None);
    node.run(10, 0, 100, MANY);
    assert_eq!(node.command(), "tradewind rule rollback shop --to 3");
}

#[test]
fn undo_advice_covers_rollouts_and_moved_protection() {
    let mut node = SimulatedNode::after_commit(RefusalCause::Access, access("office"));
    node.run(10, 0, 100, MANY);
    node.versions[0].1.has_moved_protection = true;
    assert_eq!(node.command(), "tradewind rollback 41 --yes");
    node.versions[0].1.is_staged = true;
    assert_eq!(node.command(), "tradewind rollout abort office");
    node.commit(access("office"));
    let next = node.problem().unwrap().next;
    assert!(next.ends_with("undo this change: tradewind rule delete office"), "{next}");
}

#[test]
fn rate_limit_severity_depends_on_share_of_clients_refused() {
    let others = 0xc000_0200..0xc000_0600;
    for (refused, admitted, severity) in [
        (MANY, FEW, Some(Severity::Error)),
        (MANY, others.clone(), None),
        (FEW, 0..0, None),
        (ONE, others.clone(), None),
        (LOAD_BALANCER, others, None),
        (LOAD_BALANCER, 0..0, Some(Severity::Warning)),
    ] {
        let mut node = SimulatedNode {
            admitted: admitted.clone(),
            ..SimulatedNode::new(RefusalCause::RateLimit)
        };
        node.run(60, 10, 1_000, refused.clone());
        assert_eq!(node.severity(), severity, "{refused:?} of {admitted:?}");
    }
}

#[test]
fn suggests_trusted_proxies_when_all_clients_share_one_address() {
    let mut node = SimulatedNode::new(RefusalCause::RateLimit);
    node.run(10, 5, 95, LOAD_BALANCER);
    let problem = node.problem().unwrap();
    assert_eq!(
        problem.text(),
        "the rate limit of office is throttling every client address and refuses 95 % of requests \
         for shop; all clients appear to have the address 10.0.0.5"
    );
    assert!(problem.next.contains("`--trusted-proxies 10.0.0.5`"), "{}", problem.next);
    assert_eq!(node.command(), "tradewind get office");
}

#[test]
fn new_rate_limit_is_blamed_unless_it_only_blocks_abuser() {
    let limit = site(ProtectionKind::RateLimit, "5/s");
    let mut node = SimulatedNode::after_commit(RefusalCause::RateLimit, limit.clone());
    node.run(10, 10, 90, MANY);
    assert_eq!(node.command(), "tradewind rule delete office");
    node.run(1_800, 10, 90, MANY);
    let problem = node.problem().unwrap();
    assert_eq!((problem.kind.as_str(), problem.severity), ("limit_refuses_most", Severity::Error));

    let mut node = SimulatedNode {
        admitted: MANY,
        ..SimulatedNode::after_commit(RefusalCause::RateLimit, limit)
    };
    node.run(10, 10, 90, ONE);
    assert_eq!(node.problem(), None);
}
