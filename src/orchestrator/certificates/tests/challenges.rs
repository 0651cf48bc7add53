//! Claims about names that are verified by DNS. `tests/it` has those that need a name server.

use tradewind_model::ledger::certificate::{Challenge, NameOrigin};

use super::authority::Authority;
use super::{NAME, add_name, problem, settings, start, until};
use crate::certificates::names::add_with_challenge;
use crate::shared::OrchestratorContext;
use crate::{Orchestrator, OrchestratorOptions};

async fn choose(shared: &OrchestratorContext, challenge: Challenge) {
    let names = [NAME.to_owned()];
    let origin = NameOrigin::Operator;
    add_with_challenge(&shared.records, &names, origin, Some(challenge), "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dns_challenge_without_hook_fails_before_ordering() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();

    choose(shared, Challenge::Dns).await;
    let text = problem(shared, "certificate_missing").await;
    assert!(text.contains("--acme-dns-hook") && text.contains("--http"), "{text}");
    assert!(authority.state().orders.is_empty());

    choose(shared, Challenge::Http).await;
    until(shared, NAME, "the certificate", |_, certificate| certificate.is_some()).await;
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_http_order_does_not_delay_dns_challenge() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    // The HTTP order ends with its timeout.
    authority.state().holds = true;
    let mut acme = settings(&authority);
    // If that failure were recorded, the next attempt would come too late for this test.
    acme.pace.retry = std::time::Duration::from_hours(1);
    let options = OrchestratorOptions {
        advertise: Some("127.0.0.1".to_owned()),
        acme: Some(acme),
        ..OrchestratorOptions::local(home.path())
    };

    let orchestrator = Orchestrator::start(options).await.unwrap();
    let shared = orchestrator.shared();
    add_name(shared).await;
    until(shared, NAME, "the HTTP order", |state, _| {
        state.order.as_ref().is_some_and(|order| !order.url.is_empty())
    })
    .await;

    choose(shared, Challenge::Dns).await;
    let held = until(shared, NAME, "a failure", |state, _| !state.failure.is_empty()).await;
    let failure = held.state.value.failure;
    assert!(failure.contains("uses the DNS challenge"), "{failure}");
    orchestrator.shutdown().await;
}
