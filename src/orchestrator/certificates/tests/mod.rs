//! Claims about orders, with a small certificate authority on loopback.

mod accounts;
pub(crate) mod authority;
mod challenges;

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tradewind_model::ledger::certificate::{
    CertificateRecord, FleetCertificate, ManagedName, NameOrigin,
};
use tradewind_model::moment::WallTime;

use self::authority::Authority;
use super::names::{add, forget, renew};
use super::replacement::replace_all;
use super::writing::{put, write};
use crate::acme_settings::{AcmePace, AcmeSettings};
use crate::indexes::certificate_records::HeldName;
use crate::shared::OrchestratorContext;
use crate::{Orchestrator, OrchestratorOptions};

/// Long enough for a busy machine.
const TEST_TIMEOUT: Duration = Duration::from_mins(1);
pub(crate) const NAME: &str = "shop.example.com";

/// Orders at this authority, faster than usual.
pub(crate) fn settings(authority: &Authority) -> AcmeSettings {
    let pace = AcmePace {
        order: Duration::from_secs(5),
        retry: Duration::from_millis(50),
        look: Duration::from_millis(50),
    };
    AcmeSettings {
        authorities: Some(authority.root.clone()),
        profile: Some("shortlived".to_owned()),
        rehearses: false,
        pace,
        ..AcmeSettings::at(authority.directory())
    }
}

async fn start(home: &Path, authority: &Authority) -> Orchestrator {
    let options = OrchestratorOptions {
        beacon_interval: Duration::from_millis(50),
        advertise: Some("127.0.0.1".to_owned()),
        acme: Some(settings(authority)),
        ..OrchestratorOptions::local(home)
    };
    Orchestrator::start(options).await.unwrap()
}

/// Waits until a claim about the name holds.
pub(crate) async fn until(
    shared: &OrchestratorContext,
    name: &str,
    what: &str,
    claim: impl Fn(&ManagedName, Option<&FleetCertificate>) -> bool,
) -> HeldName {
    let waiting = async {
        loop {
            let held = shared.records.certificates().names.remove(name);
            let holds = |held: &HeldName| {
                claim(&held.state.value, held.certificate.as_ref().map(|one| &one.value))
            };
            if let Some(held) = held.filter(holds) {
                return held;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, waiting)
        .await
        .unwrap_or_else(|_| panic!("not in time: {what}"))
}

async fn eventually(what: &str, claim: impl Fn() -> bool) {
    let waiting = async {
        while !claim() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, waiting)
        .await
        .unwrap_or_else(|_| panic!("not in time: {what}"));
}

/// Waits until `check` reports a problem of this kind, and returns its text.
async fn problem(shared: &OrchestratorContext, kind: &str) -> String {
    let find = || {
        let mut problems = crate::problems::all_problems(shared).into_iter();
        problems.find(|problem| problem.kind.as_str() == kind)
    };
    eventually(kind, || find().is_some()).await;
    find().unwrap().text()
}

async fn add_name(shared: &OrchestratorContext) {
    add(&shared.records, &[NAME.to_owned()], NameOrigin::Operator, "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renews_certificate_in_window_suggested_by_ca() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    // A window in the past triggers an immediate renewal.
    authority.state().window = Some((1_000, 2_000));
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();

    add_name(shared).await;
    until(shared, NAME, "the second certificate", |state, certificate| {
        certificate.is_some() && state.order.is_none() && authority.state().orders.len() == 2
    })
    .await;

    let orders = authority.state().orders.clone();
    assert_eq!(orders[0].name, NAME);
    assert_eq!(orders[0].profile.as_deref(), Some("shortlived"));
    assert_eq!((&orders[0].replaces, orders[1].replaces.is_some()), (&None, true));
    assert_eq!(authority.state().accounts, 1);
    let ledger = &shared.records.view().ledger;
    assert_eq!((ledger.live_count(), ledger.certificates().count()), (0, 3), "they are no rules");
    assert!(shared.records.recent_changes().is_empty());
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_fails_only_if_bad_nonce_errors_persist() {
    for (refusals, is_issued) in [(4, true), (u64::from(u32::MAX), false)] {
        let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
        authority.state().bad_nonces = refusals;
        let orchestrator = start(home.path(), &authority).await;
        add_name(orchestrator.shared()).await;
        let held = until(orchestrator.shared(), NAME, "a result", |state, certificate| {
            certificate.is_some() || !state.failure.is_empty()
        })
        .await;
        let failure = held.state.value.failure;
        assert_eq!(held.certificate.is_some(), is_issued, "{failure}");
        assert_eq!(failure.contains("an old nonce"), !is_issued, "{failure}");
        assert_eq!(authority.state().orders.len(), usize::from(is_issued));
        orchestrator.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_limited_order_waits_for_retry_after() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let kind = "urn:ietf:params:acme:error:rateLimited";
    let refusal = json!({ "type": kind, "detail": "too many certificates" });
    authority.state().refusal = Some((429, refusal));
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();

    add_name(shared).await;
    let held = until(shared, NAME, "the failure", |state, _| !state.failure.is_empty()).await;

    let state = held.state.value;
    assert_eq!(state.failure, "the certificate authority returned an error: too many certificates");
    let wait = state.retry.0 - shared.clock.wall().0;
    assert!((3_500_000..=3_600_000).contains(&wait), "an hour, as Retry-After says: {wait}");
    let problem = crate::problems::all_problems(shared).remove(0);
    assert_eq!(problem.kind.as_str(), "certificate_missing");

    // A manual renewal skips the wait.
    renew(&shared.records, NAME, "").await.unwrap();
    until(shared, NAME, "the certificate", |_, certificate| certificate.is_some()).await;

    forget(&shared.records, NAME, "").await.unwrap();
    assert!(shared.records.certificates().names.is_empty());
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_certificate_order_resumes_after_restart() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    authority.state().holds = true;
    let orchestrator = start(home.path(), &authority).await;
    add_name(orchestrator.shared()).await;
    let has_url = |state: &ManagedName, _: Option<&FleetCertificate>| {
        state.order.as_ref().is_some_and(|order| !order.url.is_empty())
    };
    until(orchestrator.shared(), NAME, "the order", has_url).await;

    orchestrator.shutdown().await;
    authority.state().holds = false;

    let orchestrator = start(home.path(), &authority).await;
    let certified = |_: &ManagedName, certificate: Option<&FleetCertificate>| certificate.is_some();
    until(orchestrator.shared(), NAME, "the certificate", certified).await;

    assert_eq!(authority.state().orders.len(), 1, "it is the same order");
    assert_eq!(authority.state().accounts, 1, "and the same account");
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_exposed_to_revoked_node_are_replaced() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();
    assert_eq!(
        replace_all(&shared.records, &shared.cluster, "", "a node").await.unwrap().replaced,
        0
    );

    add_name(shared).await;
    let certified = |state: &ManagedName, certificate: Option<&FleetCertificate>| {
        certificate.is_some() && state.renew > WallTime(0)
    };
    let before = until(shared, NAME, "the certificate", certified).await.certificate.unwrap();

    authority.state().fails_revocations = true;
    assert_eq!(
        replace_all(&shared.records, &shared.cluster, "", "a node").await.unwrap().replaced,
        1
    );
    let is_new = |state: &ManagedName, certificate: Option<&FleetCertificate>| {
        !state.revoke && certificate.is_some_and(|one| one.key.key != before.value.key.key)
    };
    let held = until(shared, NAME, "another certificate, sealed with another key", is_new).await;
    assert_eq!(held.state.value.to_revoke, before.value.chain[..1]);

    // The revocation outlasts an outage of the CA and a restart.
    orchestrator.shutdown().await;
    authority.state().fails_revocations = false;
    let orchestrator = start(home.path(), &authority).await;
    until(orchestrator.shared(), NAME, "the revocation", |state, _| state.to_revoke.is_empty())
        .await;
    assert!(authority.state().revoked > 0);
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_window_does_not_postpone_replacing_exposed_key() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let orchestrator = start(home.path(), &authority).await;
    let records = &orchestrator.shared().records;
    // The CA is asked in this order.
    let names = ["a-planned.example.com", "b-postponed.example.com", "c-usual.example.com"];
    add(records, &names.map(String::from), NameOrigin::Operator, "").await.unwrap();
    let now = records.clock.wall().0;
    let (in_a_minute, in_a_month) = (WallTime(now + 60_000), WallTime(now + 30 * 86_400_000));
    let mut intents = Vec::new();
    for (name, renew) in names.into_iter().zip([Some(in_a_minute), Some(in_a_month), None]) {
        let held =
            until(orchestrator.shared(), name, "the certificate", |_, it| it.is_some()).await;
        let Some(renew) = renew else { continue };
        let state = ManagedName { renew, revoke: true, ..held.state.value };
        intents.push(put(&CertificateRecord::Name(state), held.state.version));
    }
    assert!(write(records, intents, Default::default()).await.unwrap());
    orchestrator.shutdown().await;

    let window = now / 1_000 + 80 * 86_400;
    authority.state().window = Some((window, window + 60));
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();
    until(shared, names[2], "the window", |state, _| state.renew.0 >= window * 1_000).await;
    for name in &names[..2] {
        let held = shared.records.certificates().names.remove(*name).unwrap();
        let is_replaced = !held.state.value.revoke;
        assert!(is_replaced || held.renewal().0 < now + 3_600_000, "{name}");
    }
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rate_limited_domain_does_not_block_other_domains() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let kind = "urn:ietf:params:acme:error:rateLimited";
    let detail = "too many certificates (5) already issued for this exact set of identifiers";
    authority.state().refusal = Some((429, json!({ "type": kind, "detail": detail })));
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();
    add_name(shared).await;
    until(shared, NAME, "the failure", |state, _| !state.failure.is_empty()).await;
    for other in ["blog.example.com", "mail.example.com"] {
        add(&shared.records, &[other.to_owned()], NameOrigin::Operator, "").await.unwrap();
        until(shared, other, "the certificate", |_, certificate| certificate.is_some()).await;
    }
    assert!(shared.records.certificates().names[NAME].certificate.is_none());
    orchestrator.shutdown().await;
}
