//! Claims about the account: its key after a rotation of the cluster key, and a change of the CA.

use tradewind_model::ledger::certificate::{CertificateRecord, ManagedName};

use super::authority::{Authority, KeyChanges};
use super::{NAME, add_name, eventually, problem, start, until};
use crate::Orchestrator;
use crate::certificates::writing::{put, write};
use crate::offline_admin::rotate_keys;
use crate::store::key_file::KeyFile;

/// The data of a stopped orchestrator that has one certificate.
async fn with_certificate() -> (tempfile::TempDir, Authority) {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let orchestrator = start(home.path(), &authority).await;
    add_name(orchestrator.shared()).await;
    until(orchestrator.shared(), NAME, "the certificate", |_, it| it.is_some()).await;
    orchestrator.shutdown().await;
    (home, authority)
}

async fn replaced_and_revoked(orchestrator: &Orchestrator, authority: &Authority) {
    until(orchestrator.shared(), NAME, "the replacement and the revocation", |state, _| {
        !state.revoke && state.to_revoke.is_empty() && authority.state().revoked > 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn acme_account_survives_cluster_key_rotation() {
    for (rotations, key_changes) in
        [(1, KeyChanges::Work), (2, KeyChanges::Work), (1, KeyChanges::LoseTheResponse)]
    {
        let (home, authority) = with_certificate().await;
        let before = authority.state().keys.clone();
        authority.state().key_changes = key_changes;

        (0..rotations).for_each(|_| _ = rotate_keys(home.path()).unwrap());
        let orchestrator = start(home.path(), &authority).await;
        replaced_and_revoked(&orchestrator, &authority).await;
        orchestrator.shutdown().await;

        let state = authority.state();
        assert_eq!((state.accounts, state.orders.len(), state.revoked), (1, 2, 1));
        assert_ne!(state.keys, before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_account_key_rollover_completes_after_restart() {
    for rotates_again in [false, true] {
        let (home, authority) = with_certificate().await;
        authority.state().key_changes = KeyChanges::EndInAnOutage;

        rotate_keys(home.path()).unwrap();
        let orchestrator = start(home.path(), &authority).await;
        problem(orchestrator.shared(), "acme_account").await;
        orchestrator.shutdown().await;
        let unconfirmed = authority.state().keys.clone();
        assert!(authority.state().is_down, "the CA has changed the key");

        authority.state().key_changes = KeyChanges::Work;
        authority.state().is_down = false;
        if rotates_again {
            rotate_keys(home.path()).unwrap();
        }

        let orchestrator = start(home.path(), &authority).await;
        replaced_and_revoked(&orchestrator, &authority).await;
        orchestrator.shutdown().await;

        let state = authority.state();
        assert_eq!((state.accounts, state.keys != unconfirmed), (1, rotates_again));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn keeps_old_account_key_until_rollover_succeeds() {
    for key_changes in [KeyChanges::AreUnavailable, KeyChanges::AreNotOffered] {
        let (home, authority) = with_certificate().await;
        let before = authority.state().keys.clone();
        authority.state().key_changes = key_changes;
        authority.state().has_one_account = key_changes == KeyChanges::AreNotOffered;

        rotate_keys(home.path()).unwrap();
        let orchestrator = start(home.path(), &authority).await;
        replaced_and_revoked(&orchestrator, &authority).await;

        let text = problem(orchestrator.shared(), "acme_account").await;
        assert!(text.contains("possibly compromised ACME account key"), "{text}");
        assert_eq!(authority.state().keys, before);

        authority.state().key_changes = KeyChanges::Work;
        let status = &orchestrator.shared().acme_status;
        eventually("the key change", || status.account_failure().is_none()).await;
        assert_ne!(authority.state().keys, before);
        assert_eq!(authority.state().accounts, 1);
        orchestrator.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creates_new_acme_account_when_rollover_is_impossible() {
    for lacks_account_key in [false, true] {
        let (home, authority) = with_certificate().await;
        rotate_keys(home.path()).unwrap();
        if lacks_account_key {
            let file = KeyFile::within(home.path());
            let mut keys = file.settled().unwrap().unwrap();
            keys.previous_account_keys.clear();
            file.replace(&keys).unwrap();
        } else {
            authority.state().key_changes = KeyChanges::AreNotOffered;
        }

        let orchestrator = start(home.path(), &authority).await;
        replaced_and_revoked(&orchestrator, &authority).await;
        assert_eq!(authority.state().accounts, 2);
        orchestrator.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reissues_certificates_after_switching_ca() {
    let (home, staging) = with_certificate().await;
    // A stored record may lack the CA of its certificate.
    let orchestrator = start(home.path(), &staging).await;
    let records = &orchestrator.shared().records;
    let state = records.certificates().names.remove(NAME).unwrap().state;
    let earlier = CertificateRecord::Name(ManagedName { issued_by: String::new(), ..state.value });
    assert!(write(records, vec![put(&earlier, state.version)], Default::default()).await.unwrap());
    assert!(records.certificates().names[NAME].renewal() > records.clock.wall());
    orchestrator.shutdown().await;

    let production = Authority::start();
    production.state().is_down = true;
    let orchestrator = start(home.path(), &production).await;
    let shared = orchestrator.shared();

    problem(shared, "acme_account").await;
    let text = problem(shared, "certificates_of_former_ca").await;
    assert!(text.contains(NAME) && text.contains(&staging.directory()), "{text}");

    production.state().is_down = false;
    until(shared, NAME, "the new certificate", |state, _| {
        state.issued_by == production.directory()
    })
    .await;
    eventually("no problem", || crate::problems::all_problems(shared).is_empty()).await;
    assert_eq!((staging.state().orders.len(), production.state().orders.len()), (1, 1));
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orchestrator_reports_ca_mismatch_instead_of_switching_back() {
    let (home, authority) = (tempfile::tempdir().unwrap(), Authority::start());
    let orchestrator = start(home.path(), &authority).await;
    let shared = orchestrator.shared();
    add_name(shared).await;
    until(shared, NAME, "the certificate", |_, certificate| certificate.is_some()).await;

    // What another orchestrator writes when it is started with another --acme.
    let mut account = shared.records.certificates().account.unwrap();
    account.value.directory = "https://127.0.0.1:1/directory".to_owned();
    let moved = put(&CertificateRecord::Account(account.value), account.version);
    assert!(write(&shared.records, vec![moved], Default::default()).await.unwrap());

    let text = problem(shared, "acme_differs").await;
    assert!(text.contains("https://127.0.0.1:1/directory"), "{text}");
    orchestrator.shutdown().await;
    assert_eq!(authority.state().accounts, 1);
}
