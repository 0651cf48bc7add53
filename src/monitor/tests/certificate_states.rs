//! The states of certificates, and which of them a rule shows.

use bytes::Bytes;
use tradewind_model::ledger::certificate::{NameOrigin, Sealed, SealingKeyId};
use tradewind_model::reports::expiry::FileCertificates;
use tradewind_model::reports::summary::TrafficSummary;

use super::CertificateState::{Expired, Expiring, Failing, Ordering, Uncovered, Valid};
use super::*;

fn day(number: u64) -> WallTime {
    WallTime(number * 86_400_000)
}

/// The status on day 100 of a name whose certificate of 90 days `ends` on that day.
fn ordered(name: &str, ends: Option<u64>, failure: &str) -> CertificateStatus {
    let state =
        ManagedName { failure: failure.to_owned(), ..ManagedName::new(name, NameOrigin::Operator) };
    let certificate = ends.map(|ends| FleetCertificate {
        name: name.to_owned(),
        chain: Vec::new(),
        key: Sealed { key: SealingKeyId([0; 8]), content: Bytes::new() },
        begins: day(ends - 90),
        ends: day(ends),
    });
    CertificateStatus::of_ordered(&state, certificate.as_ref(), day(100))
}

fn files(names: &[(&str, u64)], is_partial: bool) -> Option<FileCertificates> {
    let file = |(name, ends): &(&str, u64)| FileCertificate {
        name: (*name).to_owned(),
        ends: day(*ends),
        is_ending: *ends < 114,
    };
    Some(FileCertificates { names: names.iter().map(file).collect(), is_partial })
}

fn fleet(ordered: &[CertificateStatus], nodes: &[Option<FileCertificates>]) -> CertificateStates {
    let mut traffic = FleetTraffic::default();
    for (number, file_certificates) in nodes.iter().cloned().enumerate() {
        let summary = TrafficSummary { file_certificates, ..TrafficSummary::default() };
        traffic.add_summary(
            &NodeId::parse(&format!("n{number}")).unwrap(),
            "",
            &summary,
            Moment::START,
        );
    }
    CertificateStates::new(ordered.to_vec(), &traffic, Moment::START, day(100))
}

fn state(states: &CertificateStates, hosts: &str) -> Option<CertificateState> {
    let pattern = |host: &str| match host.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(host.to_owned()),
    };
    let hosts: Vec<HostPattern> = hosts.split_whitespace().map(pattern).collect();
    states.of_hosts(&hosts).map(|(state, _)| state)
}

#[test]
fn acme_certificate_state_reflects_expiry_and_failures() {
    for (ends, failure, expected) in [
        (None, "", Ordering),
        (None, "no DNS", Failing),
        (Some(115), "", Valid),
        (Some(114), "", Expiring),
        (Some(120), "no DNS", Failing),
        (Some(101), "", Expiring),
        (Some(100), "no DNS", Expired),
    ] {
        assert_eq!(ordered("a.test", ends, failure).state, expected, "{ends:?} {failure}");
    }
}

#[test]
fn rule_shows_worst_certificate_state_of_its_hosts() {
    let names = [
        ordered("*.a.test", Some(180), ""),
        ordered("new.a.test", None, "no DNS"),
        ordered("old.test", Some(95), ""),
        ordered("filed.test", Some(180), ""),
        ordered("replaced.test", Some(180), ""),
    ];
    let first = files(&[("filed.test", 200), ("replaced.test", 99)], false);
    let states = fleet(&names, &[first, files(&[("filed.test", 105)], false)]);

    for (hosts, expected) in [
        ("www.a.test *.a.test new.a.test", Valid),
        ("a.test", Uncovered),
        ("www.a.test deep.www.a.test", Uncovered),
        ("www.a.test a.test old.test", Expired),
        ("filed.test", Expiring),
        ("replaced.test", Valid),
    ] {
        assert_eq!(state(&states, hosts), Some(expected), "{hosts}");
    }
    assert_eq!(state(&states, ""), None);
    assert_eq!(state(&states, "marker.invalid"), None);

    let listed = states.worst_first();
    let listed: Vec<_> =
        listed.iter().map(|it| (&*it.name, it.node.as_ref().map(NodeId::as_str))).collect();
    let worst = [
        ("old.test", None),
        ("replaced.test", Some("n0")),
        ("new.a.test", None),
        ("filed.test", Some("n1")),
    ];
    assert_eq!(listed[..4], worst);
}

#[test]
fn missing_certificate_is_not_reported_from_incomplete_data() {
    let complete = files(&[], false);
    assert_eq!(state(&fleet(&[], std::slice::from_ref(&complete)), "a.test"), Some(Uncovered));
    for other in [None, files(&[("b.test", 200)], true)] {
        assert_eq!(state(&fleet(&[], &[complete.clone(), other]), "a.test"), None);
    }
    assert_eq!(state(&fleet(&[], &[]), "a.test"), None);
}
