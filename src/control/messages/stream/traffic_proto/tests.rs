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
    Dimension, FaultLocation, ReplicaFault, ReplicaSet,
};
use tradewind_model::reports::latencies::{BUCKETS, Latencies};
use tradewind_model::reports::outcome_counts::{
    DelegatedTraffic, ObservedTraffic, OtherAttempts, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals, SiteRequests,
    StatusClasses,
};
use tradewind_model::reports::relay_problem::{RelayFault, RelayName, RelayProblem};
use tradewind_model::reports::responses::Responses;
use tradewind_model::reports::roles::{RoleState, RuleRole};
use tradewind_model::reports::rule_counts::RuleCounts;
use tradewind_model::reports::summary::{
    BalanceChange, NodeDetails, RolloutStats, RuleSummary, TrafficSummary,
};
use tradewind_model::reports::tenants::{TenantTable, TenantUsage};
use tradewind_model::reports::traffic::{
    Attempts, RefusedClient, RequestStats, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};
use tradewind_model::reports::tunnels::Tunnels;
use tradewind_model::samples;
use tradewind_model::samples::{first_traffic, rule_traffic};
use tradewind_proto::convert::Field;

use super::*;

fn target(number: u32) -> TargetTraffic {
    let mut latencies = Latencies::default();
    latencies.add(3, 17);
    latencies.add(9, 2);
    let attempts = Attempts { succeeded: 19, failed: 1, unconnected: 2, timed_out: 3 };
    TargetTraffic { number, attempts, latencies, state: TargetCondition::Ejected }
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
    let rule = |number| {
        rule_traffic(
            samples::id(&format!("shop-{number}")),
            RuleTraffic {
                version: Some(samples::version(8)),
                requests: Requests { answered: 20, failed: 4 },
                failed_with: 502,
                targets: vec![target(0), target(2)],
            },
        )
    };
    TrafficSummary {
        window: Duration::from_secs(1),
        total: Requests { answered: 400, failed: 4 },
        latencies: target(0).latencies,
        rules: (0..rules).map(rule).collect(),
        distances: vec![("iad".to_owned(), Duration::from_millis(88))],
        rollouts: Vec::new(),
        details: None,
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

fn rollout(number: usize) -> RolloutStats {
    let (requests, latencies) = (Requests { answered: 1 << 20, failed: 7 }, target(0).latencies);
    let mut responses = Responses::default();
    responses.add(0, 3);
    responses.add(8, (1 << 20) - 3);
    let stats = ObservedTraffic {
        stats: RequestStats { requests, latencies, responses },
        outcomes: Outcomes::default(),
    };
    RolloutStats {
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

fn tenants() -> TenantTable {
    let target_time = Duration::from_micros(7);
    let usage =
        TenantUsage { requests: 9, failed: 2, refused: 3, received: 4, sent: 5, target_time };
    let mut tenants = TenantTable::default();
    tenants.add("Müller & Söhne", &usage);
    tenants.others.requests = 6;
    tenants
}

fn full_details() -> NodeDetails {
    NodeDetails {
        tenants: tenants(),
        has_waiting_rules: true,
        lacks_cpu: true,
        clients: vec![7, 1 << 23],
        balance_changes: vec![(
            RuleId::parse("shop").unwrap(),
            BalanceChange {
                at: WallTime(7),
                text: "left fra: 410 ms against 95 ms in iad".to_owned(),
            },
        )],
        forbidden_targets: vec![(
            RuleId::parse("shop").unwrap(),
            "http://localhost:3000".to_owned(),
        )],
        imminent_expiries: vec![WallTime(1_800_000_100_000)],
        cut_off_relays: vec![("sin1".to_owned(), "sin".to_owned())],
        accepted: Some(7),
        other_attempts: Vec::new(),
        total: Outcomes::from_counts(&[90, 1, 2, 0, 0, 5]),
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
        replicas: vec![ReplicaSet {
            url: "http://web".to_owned(),
            replicas: vec![([10, 0, 0, 1].into(), Some(ReplicaFault::Down))],
        }],
        planned_downtimes: vec!["http://10.1.0.11:8080".to_owned()],
        failing_checks: vec![("http://10.1.0.10:8080".to_owned(), "status 404".to_owned())],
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

fn rule_outcomes() -> RuleOutcomes {
    RuleOutcomes {
        outcomes: full_details().total,
        ended: 88,
        rejected_with: 404,
        rejected_at: vec![(3, 2)],
        events: RuleCounts::from_counts([4, 1, 0, 2]),
        delegated: Some(Box::new(DelegatedTraffic {
            outcomes: Outcomes::from_counts(&[9, 3]),
            ..DelegatedTraffic::default()
        })),
    }
}

#[test]
fn every_part_of_a_rule_round_trips() {
    let (details, cache) = (Some(full_details()), Some(CacheSummary::default()));
    let mut summary = TrafficSummary { details, cache, rollouts: vec![rollout(0)], ..summary(2) };
    summary.rollouts[0].now.outcomes = full_details().total;
    first_traffic(&mut summary).targets = (0..20).map(target).collect();
    summary.rules[0] = RuleSummary {
        id: summary.rules[0].id.clone(),
        traffic: summary.rules[0].traffic.take(),
        outcomes: Some(rule_outcomes()),
        refusals: Some(RuleRefusals { answered: 20, ..RuleRefusals::default() }),
        auth_failure: Some("wrong_name".to_owned()),
        site: Some(SiteRequests { answered: 3, failed: 2, refused: 1 }),
        cache: Some(RuleCacheTraffic {
            unstored: Some(("private".to_owned(), 2)),
            ..Default::default()
        }),
        cookies: Some(RuleCookies { misses: 7, dropped: Some("cart".to_owned()) }),
        fault_locations: Some(vec![FaultLocation {
            symptom: Symptom::Failed,
            dimension: Dimension::Path,
            value: "POST /checkout".to_owned(),
            is_mostly_bad: true,
        }]),
    };

    let sent = message(&summary);

    assert_eq!(Vec::from_iter(sent.rules.iter().map(|it| it.targets.len())), [8, 2, 8, 4]);
    assert_eq!(read(&sent).unwrap(), summary);
}

#[test]
fn request_outcomes_are_delivered_even_with_full_summary() {
    let mut summary = TrafficSummary { details: Some(full_details()), ..summary(1_000) };
    summary.rules[..30].iter_mut().for_each(|rule| rule.outcomes = Some(rule_outcomes()));

    let sent = message(&summary);
    let at_neighbour = decode(&encode(&summary)).unwrap();

    assert!(sent.encoded_len() > SUMMARY_BYTES && read(&sent).is_ok());
    let details = NodeDetails { tenants: TenantTable::default(), ..full_details() };
    assert_eq!(at_neighbour.details, Some(details));
    let outcomes = RuleOutcomes { delegated: None, ..rule_outcomes() };
    assert!(at_neighbour.outcomes().eq(summary.outcomes().map(|(id, _)| (id, &outcomes))));
}

#[test]
fn summary_keeps_its_rules_when_details_do_not_fit() {
    let summary = TrafficSummary { details: Some(full_details()), ..summary(3) };
    let without_details = TrafficSummary { details: None, ..summary.clone() };
    let limit = message(&without_details).encoded_len();

    assert_eq!(decode(&encode_within(&summary, limit)).unwrap(), without_details);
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
    let size = CacheSize { bytes: 1 << 33, limit_bytes: 1 << 34, entries: 9 };
    let cache = Some(CacheSummary { total: requests, size });
    let mut sent = TrafficSummary { cache, ..TrafficSummary::default() };
    for number in 0..64 {
        let unstored = (number % 2 == 0).then(|| ("set_cookie".to_owned(), 70));
        sent.rule_mut(&samples::id(&format!("rule-{number}"))).cache =
            Some(RuleCacheTraffic { requests, unstored });
    }
    let whole = rule_lists::split(&sent).cache.unwrap();

    let mut left = 1_500;
    let fitting = fitting_cache(whole.clone(), &mut left).unwrap();
    let received = read(&message(&sent)).unwrap();

    assert!(left >= 1_100 && left + fitting.encoded_len() < 1_500, "{left}");
    assert_eq!(fitting_cache(whole, &mut 20), None);
    assert!(received.rules.len() >= 8);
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

fn many_refusals(entries: usize, id_bytes: usize) -> TrafficSummary {
    let id = |number: usize| samples::id(&format!("{number:0id_bytes$}"));
    let refusals = |number| Refusals {
        reason: RefusalReason { cause: RefusalCause::ConcurrencyLimit, by: Some(id(number)) },
        requests: 1 << 30,
        clients: ClientSet(u64::MAX),
    };
    let causes: Vec<Refusals> = (0..entries).map(refusals).collect();
    let limited = ClientSample([0xfffc; SAMPLE_SLOTS]);
    let rule = |number| RuleSummary {
        refusals: Some(RuleRefusals { answered: 1 << 31, causes: causes.clone(), limited }),
        site: Some(SiteRequests { answered: 1 << 31, failed: 1 << 20, refused: 1 << 30 }),
        ..RuleSummary::new(id(number))
    };
    TrafficSummary {
        rules: (0..entries).map(rule).collect(),
        refusals: Some(RefusalSummary {
            refused: 1 << 30,
            by_status: StatusClasses([1 << 30, 2, 1 << 30, 4]),
            causes,
            has_more_sites: false,
        }),
        ..TrafficSummary::default()
    }
}

#[test]
fn refusal_summary_round_trips() {
    for summary in [many_refusals(2, 8), many_refusals(0, 8)] {
        assert_eq!(read(&message(&summary)).unwrap(), summary);
    }
}

#[test]
fn large_refusal_summary_is_truncated_to_1_kib() {
    let first_cause =
        |summary: &TrafficSummary| summary.rules[0].refusals.clone().unwrap().causes.remove(0);
    for id_bytes in [2, 20, 60, 128] {
        let all = many_refusals(64, id_bytes);

        let sent = message(&all);
        let received = read(&sent).unwrap();

        let size = sent.refusals.unwrap().encoded_len();
        assert!(size < 1_024, "{id_bytes}: {size}");
        assert_eq!(first_cause(&received), first_cause(&all));
        let totals = received.refusals.unwrap();
        assert_eq!((totals.refused, totals.has_more_sites), (1 << 30, true));
    }
}

#[test]
fn refusals_overflowing_summary_are_still_delivered() {
    let all = TrafficSummary { details: Some(NodeDetails::default()), ..many_refusals(20, 8) };

    let received = read(&message(&all)).unwrap();

    assert_eq!(received.rules.iter().filter(|rule| rule.refusals.is_some()).count(), 20);
}

#[test]
fn refusal_decoder_skips_unknown_cause_but_rejects_invalid_sample() {
    let mut sent = message(&many_refusals(2, 8));
    sent.refusals.as_mut().unwrap().causes[0].cause = "later".to_owned();
    assert_eq!(read(&sent).unwrap().refusals.unwrap().causes.len(), 1);
    sent.refusals.as_mut().unwrap().rules[0].limited.push(32 << 16);
    assert!(read(&sent).is_err());
}

#[test]
fn rules_overflowing_summary_are_still_delivered() {
    let mut whole = summary(100);
    let other = OtherAttempts {
        url: "http://web".to_owned(),
        attempts: Attempts { succeeded: 4, failed: 3, unconnected: 2, timed_out: 1 },
        latencies: whole.latencies,
    };
    whole.details = Some(NodeDetails { other_attempts: vec![other], ..Default::default() });

    assert!(!message(&whole).outcomes.unwrap().more_rules.is_empty());
    assert_eq!(decode(&encode_within(&whole, MAX_SUMMARY_BYTES)).unwrap(), whole);
    assert!(decode(&encode(&whole)).unwrap().details.is_some(), "neighbours get the details");
}
