//! Claims about keys, backups and recovery of a stopped orchestrator.

use std::path::Path;
use std::{assert_matches, fs};

use axum::routing::get;
use tradewind_control::messages::peer::pull::encode_pull_frame;
use tradewind_model::ledger::Ledger;
use tradewind_model::protocol::exchange::PullFrame;
use tradewind_replication::commits::recovery::RecoverError;

use super::fixtures::{Node, put, rules, start};
use crate::offline_admin::{
    RecoverFailure, RecoverOptions, back_up, recover, rotate_keys, show_key,
};
use crate::store::Store;
use crate::store::error::StoreError;

/// A stopped orchestrator with two rules; gives its ledger.
async fn stopped(home: &Path) -> Ledger {
    let orchestrator = start(home).await;
    let mut client = rules(&orchestrator).await;
    for rule in ["a", "b"] {
        client.put_rule(put(rule, 9001)).await.unwrap();
    }
    let mut node = Node::join(&orchestrator, "n1", None).await;
    node.reach(2).await;
    orchestrator.shutdown().await;
    node.ledger.unwrap()
}

/// The peer port of a node that holds this ledger, as far as a recovery sees it.
async fn peer(ledger: &Ledger) -> String {
    let mut body = bytes::BytesMut::new();
    encode_pull_frame(&PullFrame::Delta(ledger.replacement()), &mut body);
    let body = body.freeze();
    let router = axum::Router::new().route("/v1/configuration", get(|| async { body }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

fn options(home: &Path, from: Vec<String>) -> RecoverOptions {
    RecoverOptions {
        data: home.to_owned(),
        from,
        token: None,
        new_fleet: false,
        accept_loss: false,
    }
}

#[tokio::test]
async fn offline_recovery_restores_rules_from_node() {
    let home = tempfile::tempdir().unwrap();
    let ledger = stopped(home.path()).await;
    fs::remove_file(home.path().join("store.redb")).unwrap();

    let dead = String::from("http://127.0.0.1:1");
    let alone = recover(options(home.path(), vec![dead.clone()])).await.unwrap_err();
    assert_matches!(alone, RecoverFailure::Refused(RecoverError::NothingFound), "{alone}");

    let from = vec![dead.clone(), peer(&ledger).await];
    let report = recover(options(home.path(), from)).await.unwrap();
    assert_eq!((report.branch, report.rules, report.orphaned), (ledger.position(), 2, 0));
    assert_eq!(report.failures[0].0, dead);

    let orchestrator = start(home.path()).await;
    assert_eq!(orchestrator.fenced(), None);
    let mut node = Node::join(&orchestrator, "n1", Some(ledger)).await;
    node.reach(report.position.revision.0).await;
    let written = rules(&orchestrator).await.put_rule(put("a", 9002)).await.unwrap();
    assert_eq!(written.into_inner().result.unwrap().version, 2);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn new_fleet_requires_flag_and_never_overwrites_existing_fleet() {
    let home = tempfile::tempdir().unwrap();
    let ledger = stopped(home.path()).await;
    fs::remove_file(home.path().join("store.redb")).unwrap();

    // Without --new-fleet, the orchestrator stays fenced across restarts.
    for _ in 0..2 {
        let orchestrator = start(home.path()).await;
        assert!(orchestrator.fenced().unwrap().contains("--new-fleet"));
        let refused = rules(&orchestrator).await.put_rule(put("a", 9001)).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
        orchestrator.shutdown().await;
    }

    let dead = vec![String::from("http://127.0.0.1:1")];
    let anew = |from| RecoverOptions { new_fleet: true, ..options(home.path(), from) };
    let report = recover(anew(dead.clone())).await.unwrap();
    assert_eq!((report.rules, report.position.revision.0), (0, 0));

    let orchestrator = start(home.path()).await;
    assert_eq!(orchestrator.fenced(), None);
    rules(&orchestrator).await.put_rule(put("c", 9001)).await.unwrap();

    // A node of the previous fleet connects, which fences the orchestrator again.
    let node = Node::join(&orchestrator, "n1", Some(ledger.clone())).await;
    assert!(node.welcome.fenced);
    orchestrator.shutdown().await;

    let refused = recover(anew(dead)).await.unwrap_err();
    assert_matches!(refused, RecoverFailure::Refused(RecoverError::Less { .. }), "{refused}");
    let report = recover(anew(vec![peer(&ledger).await])).await.unwrap();
    assert_eq!((report.branch, report.rules, report.orphaned), (ledger.position(), 3, 0));
}

#[tokio::test]
async fn recovery_leaves_keyless_running_or_healthy_store_untouched() {
    let home = tempfile::tempdir().unwrap();
    let empty = home.path().join("empty");
    let refused = recover(options(&empty, Vec::new())).await.unwrap_err();
    assert_matches!(refused, RecoverFailure::NoKey(_), "{refused}");
    assert!(!empty.exists());

    stopped(home.path()).await;
    let well = recover(options(home.path(), Vec::new())).await.unwrap();
    assert_eq!((well.position, well.rules), (well.branch, 2));

    let running = start(home.path()).await;
    let refused = recover(options(home.path(), Vec::new())).await.unwrap_err();
    assert_matches!(refused, RecoverFailure::Start(_), "{refused}");
    assert_eq!(show_key(home.path()).unwrap(), running.public_key());
    running.shutdown().await;
}

#[tokio::test]
async fn backup_is_restorable_and_never_overwrites_files() {
    let (home, restored) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ledger = stopped(home.path()).await;
    let copy = restored.path().join("store.redb");

    back_up(home.path(), &copy).unwrap();
    let again = back_up(home.path(), &copy).unwrap_err();
    assert_matches!(again, StoreError::Io { .. }, "{again}");

    fs::rename(home.path().join("cluster.key"), restored.path().join("cluster.key")).unwrap();
    back_up(home.path(), &home.path().join("second")).expect("the keys may be kept elsewhere");

    let orchestrator = start(restored.path()).await;
    let mut node = Node::join(&orchestrator, "n2", None).await;
    node.reach(2).await;
    assert_eq!(node.ledger.unwrap().head(), ledger.head());
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn backup_during_writes_is_consistent() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let (mut client, mut written) = (rules(&orchestrator).await, 0);
    for _ in 0..10 {
        let (restored, before) = (tempfile::tempdir().unwrap(), written);
        let (data, copy) = (home.path().to_owned(), restored.path().join("store.redb"));
        let backup = std::thread::spawn(move || back_up(&data, &copy));
        while written == before || !backup.is_finished() {
            client.put_rule(put(&format!("rule-{written}"), 9001)).await.unwrap();
            written += 1;
        }
        backup.join().unwrap().unwrap();
        let opened = Store::open(restored.path(), home.path()).unwrap();
        let ledger = opened.held.commits.ledger();
        assert!((before..=written).contains(&ledger.head().revision.0));
        assert_eq!(ledger.live_count() as u64, ledger.head().revision.0);
    }
    orchestrator.shutdown().await;
}

#[test]
fn backup_without_store_fails_and_creates_no_files() {
    let home = tempfile::tempdir().unwrap();
    let to = home.path().join("copy");
    assert!(back_up(home.path(), &to).is_err());
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0);
}

/// A node that was away follows the new key, and one that is new trusts the cluster's first.
#[tokio::test]
async fn rotated_key_takes_effect_after_restart() {
    let home = tempfile::tempdir().unwrap();
    let ledger = stopped(home.path()).await;

    let old = show_key(home.path()).unwrap();
    let new = rotate_keys(home.path()).unwrap();
    let orchestrator = start(home.path()).await;
    assert_eq!((orchestrator.public_key(), orchestrator.cluster()), (new, old.cluster()));
    rules(&orchestrator).await.put_rule(put("c", 9001)).await.unwrap();

    for held in [Some(ledger), None] {
        let mut node = Node::join(&orchestrator, "n1", held).await;
        assert_eq!(node.welcome.key, old);
        node.reach(4).await;
        let ledger = node.ledger.as_ref().unwrap();
        assert_eq!((ledger.signed().key, ledger.live_count()), (new, 3));
    }
    orchestrator.shutdown().await;

    // The store opens with the new key, and after the next one as well.
    let newest = rotate_keys(home.path()).unwrap();
    let orchestrator = start(home.path()).await;
    assert_eq!(orchestrator.public_key(), newest);
    let mut node = Node::join(&orchestrator, "n1", None).await;
    node.reach(5).await;
    orchestrator.shutdown().await;

    // The store now contains epochs of three keys.
    let orchestrator = start(home.path()).await;
    assert_eq!(orchestrator.fenced(), None);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn recovers_lost_store_after_key_rotations() {
    let home = tempfile::tempdir().unwrap();
    let mut ledger = stopped(home.path()).await;

    for revision in [3, 4] {
        rotate_keys(home.path()).unwrap();
        let orchestrator = start(home.path()).await;
        let mut node = Node::join(&orchestrator, "n1", None).await;
        node.reach(revision).await;
        ledger = node.ledger.unwrap();
        orchestrator.shutdown().await;
    }

    fs::remove_file(home.path().join("store.redb")).unwrap();
    for _ in 0..2 {
        let orchestrator = start(home.path()).await;
        assert!(orchestrator.fenced().is_some());
        orchestrator.shutdown().await;
    }

    let report = recover(options(home.path(), vec![peer(&ledger).await])).await.unwrap();
    assert_eq!(report.rules, 2);
    let orchestrator = start(home.path()).await;
    assert_eq!(orchestrator.fenced(), None);
    orchestrator.shutdown().await;
}
