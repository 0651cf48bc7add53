//! Traffic summaries keep their size, and are read as they were written.

use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::login::{AuthFault, AuthProblem};
use tradewind_model::moment::WallTime;
use tradewind_model::readiness::{NotReady, NotReadyCause};
use tradewind_model::reports::cache_traffic::{
    CacheRequests, CacheSize, CacheSummary, RuleCacheTraffic, RuleCookies,
};
use tradewind_model::reports::clients::{ClientSample, ClientSet, SAMPLE_SLOTS};
use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
use tradewind_model::reports::expiry::{FileCertificate, FileCertificates};
use tradewind_model::reports::fault_locations::{
    Dimension, FaultLocation, ReplicaFault, ReplicaSet, RuleFaultLocations,
};
use tradewind_model::reports::latencies::{BUCKETS, Latencies};
use tradewind_model::reports::outcome_counts::{
    OtherAttempts, OutcomeSummary, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals, SiteRequests,
    StatusClasses,
};
use tradewind_model::reports::relay_problem::{RelayFault, RelayName, RelayProblem};
use tradewind_model::reports::responses::Responses;
use tradewind_model::reports::roles::{RoleState, RuleRole};
use tradewind_model::reports::rule_counts::RuleCounts;
use tradewind_model::reports::traffic::{
    Attempts, Figures, RefusedClient, Requests, RolloutFigures, RuleTraffic, TargetCondition,
    TargetTraffic,
};
use tradewind_model::reports::tunnels::Tunnels;
use tradewind_model::samples;

use super::*;

fn target(place: u32) -> TargetTraffic {
    let mut latencies = Latencies::default();
    latencies.add(3, 17);
    latencies.add(9, 2);
    let attempts = Attempts { succeeded: 19, failed: 1, unconnected: 2, timed_out: 3 };
    TargetTraffic { place, attempts, latencies, state: TargetCondition::Ejected }
}

fn refused() -> RefusedClient {
    RefusedClient {
        rule: samples::id("login"),
        limit: "5/min".to_owned(),
        client: "198.51.100.7".to_owned(),
        requests: 80,
        is_dry_run: false,
    }
}

fn summary(rules: usize) -> TrafficSummary {
    let rule = |number| RuleTraffic {
        rule: samples::id(&format!("shop-{number}")),
        version: Some(samples::version(8)),
        requests: Requests { answered: 20, failed: 4 },
        failed_with: 502,
        targets: vec![target(0), target(2)],
    };
    TrafficSummary {
        window: Duration::from_secs(1),
        total: Requests { answered: 400, failed: 4 },
        latencies: target(0).latencies,
        rules: (0..rules).map(rule).collect(),
        distances: vec![("iad".to_owned(), Duration::from_millis(88))],
        rollouts: Vec::new(),
        takes_rollouts: true,
        made: WallTime(1_800_000_000_000),
        expiring: vec![("/etc/shop.pem".to_owned(), WallTime(1_800_000_100_000))],
        refused: vec![refused()],
        refusals: Some(RefusalSummary { refused: 80, ..RefusalSummary::default() }),
        auth_problems: vec![auth_problem()],
        relay_problems: vec![relay_problem()],
        not_ready: Some(NotReady {
            rule: samples::id("ready"),
            cause: NotReadyCause::NoTarget,
            failed_rule: Some(samples::id("shop")),
        }),
        cache: None,
        file_certificates: None,
    }
}

fn relay_problem() -> RelayProblem {
    let relay = RelayName { node: "sin1".to_owned(), address: "10.2.0.5:7600".to_owned() };
    let (region, rule) = ("sin".to_owned(), samples::id("shop"));
    RelayProblem { fault: RelayFault::Unreachable, region, rule, unreachable: vec![relay] }
}

#[test]
fn relay_problems_do_not_crowd_rules_out_of_summary() {
    let summary = TrafficSummary { relay_problems: vec![relay_problem(); 500], ..summary(3) };
    let mut message = message(&summary);
    message.relay_problems[0].fault = "later".to_owned();
    let received = read(&message).unwrap();
    assert_eq!(received.rules, summary.rules);
    assert_eq!(received.relay_problems.len(), message.relay_problems.len() - 1);
    assert!(received.relay_problems.len() > 5);
}

fn auth_problem() -> AuthProblem {
    let (source, cause) = ("staff".to_owned(), "No such file or directory".to_owned());
    let (rule, failing_rules) = (samples::id("shop"), vec![samples::id("cart")]);
    AuthProblem { fault: AuthFault::UnusableFile, source, cause, rule, failing_rules }
}

#[test]
fn auth_problems_do_not_crowd_rules_out_of_summary() {
    let summary = TrafficSummary { auth_problems: vec![auth_problem(); 500], ..summary(3) };
    let mut message = message(&summary);
    message.auth_problems[0].fault = "later".to_owned();
    let received = read(&message).unwrap();
    assert_eq!(received.rules, summary.rules);
    assert_eq!(received.auth_problems.len(), message.auth_problems.len() - 1);
    assert!(received.auth_problems.len() > 5);
}

fn rollout(number: usize) -> RolloutFigures {
    let (requests, latencies) = (Requests { answered: 1 << 20, failed: 7 }, target(0).latencies);
    let mut responses = Responses::default();
    responses.add(0, 3);
    responses.add(8, (1 << 20) - 3);
    let stats = Figures { requests, latencies, responses };
    RolloutFigures {
        rule: samples::id(&format!("shop-{number}")),
        version: samples::version(9),
        uses_new: number == 0,
        now: stats,
        before: stats,
        waiting: 3,
    }
}

#[test]
fn traffic_summary_round_trips() {
    let mut summary = summary(3);
    summary.rollouts = vec![rollout(0), rollout(1)];
    assert_eq!(read(&message(&summary)).unwrap(), summary);
    let empty = TrafficSummary::default();
    assert_eq!(read(&message(&empty)).unwrap(), empty);
}

#[test]
fn large_traffic_summary_is_truncated_to_2_kib() {
    let mut all = summary(1_000);
    for rollouts in [0, 1_000] {
        all.rollouts = (0..rollouts).map(rollout).collect();
        let sent = message(&all);
        assert!((1_900..=2_048).contains(&sent.encoded_len()), "{}", sent.encoded_len());
        let received = read(&sent).unwrap();
        assert!(!received.rules.is_empty());
        assert_eq!(received.rules[..], all.rules[..received.rules.len()]);
        assert_eq!(received.rollouts[..], all.rollouts[..received.rollouts.len()]);
        assert_eq!(received.total, all.total);
    }
}

#[test]
fn client_key_from_old_node_is_redacted() {
    for (client, redacted, read) in [
        ("secret", false, "sha256:2bb80d53"),
        ("198.51.100.7", false, "198.51.100.7"),
        // Passed on by an orchestrator of an earlier release.
        ("sha256:2bb80d53", false, "sha256:2bb80d53"),
        ("198.51.100.7 shop.example", true, "198.51.100.7 shop.example"),
    ] {
        let client = client.to_owned();
        let message = proto::RefusedClient { client, redacted, ..refused().to_wire() };
        let summary = proto::TrafficSummary { refused: vec![message], ..Default::default() };
        assert_eq!(super::read(&summary).unwrap().refused[0].client, read);
    }
}

fn full_connections() -> Connections {
    Connections {
        usable: 9,
        refused: 2,
        failed: 3,
        fault: Some(ConnectionFault::Certificate),
        hosts: vec![TlsHost {
            name: "www.example".to_owned(),
            rule: samples::id("www"),
            has_certificate: true,
            handshakes: 4,
            failed: 3,
        }],
        redirects: true,
    }
}

fn full_outcomes() -> OutcomeSummary {
    let rule = samples::id("shop");
    let counts = Outcomes::from_counts(&[90, 1, 2, 0, 0, 5]);
    OutcomeSummary {
        has_waiting_rules: true,
        lacks_cpu: true,
        clients: vec![7, 1 << 23],
        forbidden_targets: vec![(
            RuleId::parse("shop").unwrap(),
            "http://localhost:3000".to_owned(),
        )],
        imminent_expiries: vec![WallTime(1_800_000_100_000)],
        cut_off_relays: vec![("sin1".to_owned(), "sin".to_owned())],
        accepted: Some(7),
        more_rules: Vec::new(),
        more_refusals: Vec::new(),
        other_attempts: Vec::new(),
        total: counts,
        unknown_symptoms: &[],
        rollouts: vec![(rule.clone(), [counts, Outcomes::default()])],
        rules: vec![
            RuleOutcomes {
                rule,
                outcomes: counts,
                ended: 88,
                rejected_with: 404,
                rejected_at: vec![(3, 2)],
                events: RuleCounts::from_counts([4, 1, 0, 2]),
            };
            30
        ],
        auth_failures: vec![(samples::id("shop"), "wrong_name".to_owned())],
        target_errors: vec![("https://app:443".to_owned(), TargetError::Certificate)],
        connections: full_connections(),
        fallbacks: vec!["http://web".to_owned()],
        roles: vec![full_role()],
        rule_needing_zone: RuleId::parse("shop"),
        tunnels: vec![Tunnels {
            rule: samples::id("db"),
            url: "https://db:443".to_owned(),
            open: 2,
            received: 3,
            sent: 4,
        }],
        lists_all_checks: true,
        places: vec![RuleFaultLocations {
            rule: RuleId::parse("shop").unwrap(),
            places: vec![FaultLocation {
                symptom: Symptom::Failed,
                dimension: Dimension::Path,
                value: "POST /checkout".to_owned(),
                is_mostly_bad: true,
            }],
        }],
        replicas: vec![ReplicaSet {
            url: "http://web".to_owned(),
            replicas: vec![([10, 0, 0, 1].into(), Some(ReplicaFault::Down))],
        }],
        planned_downtimes: vec!["http://10.1.0.11:8080".to_owned()],
        failing_checks: vec![("http://10.1.0.10:8080".to_owned(), "status 404".to_owned())],
        cookies: vec![RuleCookies {
            rule: samples::id("shop"),
            misses: 7,
            dropped: Some("cart".to_owned()),
        }],
    }
}

fn full_role() -> RuleRole {
    RuleRole {
        rule: RuleId::parse("writes").unwrap(),
        state: RoleState::Contested,
        holders: vec!["tcp://db:5432 (10.0.0.1)".to_owned()],
        rivals: vec!["tcp://db:5432 (10.0.0.2)".to_owned()],
        down_holder: "region fra".to_owned(),
    }
}

#[test]
fn request_outcomes_are_delivered_even_with_full_summary() {
    let outcomes = full_outcomes();
    let mut sent = message(&summary(1_000));
    sent.outcomes = Some(outcomes.to_wire());
    assert!(sent.encoded_len() > SUMMARY_BYTES && read(&sent).is_ok());
    let report = TrafficReport { summary: summary(1_000), outcomes: Some(outcomes) };
    assert_eq!(decode(&encode(&report)).unwrap().outcomes, report.outcomes);
}

#[test]
fn missing_symptom_list_defaults_to_release_0_3_0() {
    use tradewind_model::reports::outcome_counts::Symptom::*;
    let unknown = |known_symptoms| {
        let sent = proto::OutcomeSummary { known_symptoms, ..Default::default() };
        OutcomeSummary::from_wire(&sent, "outcomes").unwrap().unknown_symptoms
    };
    assert_eq!(unknown(None), [Unfinished, Redirected, Empty, Slow]);
    assert_eq!(unknown(Some(100)), [], "a later release knows more");
}

#[test]
fn rejects_latency_histogram_with_too_many_buckets() {
    let counts = vec![1; BUCKETS];
    let latencies = Some(proto::LatencyCounts { first: 1, counts });
    assert!(read(&proto::TrafficSummary { latencies, ..Default::default() }).is_err());
}

#[test]
fn truncated_cache_summary_keeps_totals_and_first_rules() {
    let requests = CacheRequests { by_result: [900, 5, 4, 3, 2, 80, 1], hidden_failures: 5 };
    let rule = |number| RuleCacheTraffic {
        rule: RuleId::parse(&format!("rule-{number}")).unwrap(),
        requests,
        unstored: (number % 2 == 0).then(|| ("set_cookie".to_owned(), 70)),
    };
    let size = CacheSize { bytes: 1 << 33, limit_bytes: 1 << 34, entries: 9 };
    let mut sent = CacheSummary { total: requests, rules: (0..64).map(rule).collect(), size };
    let mut left = 1_500;
    let message = fitting_cache(sent.to_wire(), &mut left).unwrap();
    assert!(left >= 1_100 && left + message.encoded_len() < 1_500, "{left}");
    let received = CacheSummary::from_wire(&message, "cache").unwrap();
    assert!(received.rules.len() >= 8);
    assert_eq!(fitting_cache(sent.to_wire(), &mut 20), None);
    sent.rules.truncate(received.rules.len());
    assert_eq!(received, sent);
}

#[test]
fn truncated_certificate_list_is_marked_partial() {
    let files = |count: usize| {
        let file = |number| FileCertificate {
            name: format!("host{number}.example.com"),
            ends: WallTime(1_800_000_000_000),
            is_ending: number == 0,
        };
        FileCertificates { names: (0..count).map(file).collect(), is_partial: false }
    };
    let read = |message: &_| FileCertificates::from_wire(message, "files").unwrap();

    assert_eq!(read(&fitting_files(files(9).to_wire(), &mut 2_000).unwrap()), files(9));

    let received = read(&fitting_files(files(10).to_wire(), &mut 2_000).unwrap());
    assert_eq!(received, FileCertificates { is_partial: true, ..files(9) });

    for room in 0..300 {
        let mut left = room;
        let file_certificates = fitting_files(files(50).to_wire(), &mut left);
        let summary = proto::TrafficSummary { file_certificates, ..Default::default() };
        assert!(summary.encoded_len() <= room - left, "with {room} bytes");
    }
}

fn many_refusals(entries: usize, id_bytes: usize) -> RefusalSummary {
    let id = |number: usize| samples::id(&format!("{number:0id_bytes$}"));
    let refusals = |number| Refusals {
        reason: RefusalReason { cause: RefusalCause::ConcurrencyLimit, by: Some(id(number)) },
        requests: 1 << 30,
        clients: ClientSet(u64::MAX),
    };
    let causes: Vec<Refusals> = (0..entries).map(refusals).collect();
    let rule = |number| RuleRefusals {
        rule: id(number),
        answered: 1 << 31,
        causes: causes.clone(),
        limited: ClientSample([0xfffc; SAMPLE_SLOTS]),
    };
    let requests = SiteRequests { answered: 1 << 31, failed: 1 << 20, refused: 1 << 30 };
    RefusalSummary {
        refused: 1 << 30,
        by_status: StatusClasses([1 << 30, 2, 1 << 30, 4]),
        rules: (0..entries).map(rule).collect(),
        sites: (0..entries).map(|number| (id(number), requests)).collect(),
        causes,
        has_more_sites: false,
    }
}

#[test]
fn refusal_summary_round_trips() {
    for summary in [many_refusals(2, 8), RefusalSummary::default()] {
        assert_eq!(RefusalSummary::from_wire(&summary.to_wire(), "refusals").unwrap(), summary);
    }
}

#[test]
fn large_refusal_summary_is_truncated_to_1_kib() {
    for id_bytes in [2, 20, 60, 128] {
        let all = many_refusals(64, id_bytes);
        let sent = all.to_wire();
        assert!(sent.encoded_len() < 1_024, "{id_bytes}: {}", sent.encoded_len());
        let received = RefusalSummary::from_wire(&sent, "refusals").unwrap();
        assert_eq!(received.rules[0].causes[0], all.rules[0].causes[0]);
        assert_eq!((received.refused, received.has_more_sites), (all.refused, true));
    }
}

#[test]
fn refusal_decoder_skips_unknown_cause_but_rejects_invalid_sample() {
    let mut sent = many_refusals(2, 8).to_wire();
    sent.causes[0].cause = "later".to_owned();
    assert_eq!(RefusalSummary::from_wire(&sent, "refusals").unwrap().causes.len(), 1);
    sent.rules[0].limited.push(32 << 16);
    assert!(RefusalSummary::from_wire(&sent, "refusals").is_err());
}

#[test]
fn rules_overflowing_summary_are_still_delivered() {
    let whole = summary(100);
    let mut summary = whole.clone();
    let other = OtherAttempts {
        url: "http://web".to_owned(),
        attempts: Attempts { succeeded: 4, failed: 3, unconnected: 2, timed_out: 1 },
        latencies: whole.latencies,
    };
    let mut outcomes = OutcomeSummary { other_attempts: vec![other.clone()], ..Default::default() };
    move_overflow(&mut summary, &mut outcomes);
    let report = TrafficReport { summary, outcomes: Some(outcomes) };

    let arrived = decode(&encode_within(&report, MAX_SUMMARY_BYTES)).unwrap();
    let outcomes = arrived.outcomes.unwrap();
    assert!(!outcomes.more_rules.is_empty());
    assert_eq!([arrived.summary.rules, outcomes.more_rules].concat(), whole.rules);
    assert_eq!(outcomes.other_attempts, [other]);
    assert!(
        decode(&encode(&report)).unwrap().outcomes.is_some(),
        "neighbours get the rest of the outcomes"
    );
}
