//! Claims about lost stores, other histories and recovery.

use std::fs;
use std::path::Path;

use axum::Router;
use axum::routing::get;
use bytes::BytesMut;
use tokio::sync::oneshot;
use tonic::Code;
use tonic_types::StatusExt;
use tradewind_control::messages::admin_proto::write_from_put;
use tradewind_control::messages::peer::pull::encode_pull_frame;
use tradewind_model::ids::Epoch;
use tradewind_model::ledger::Ledger;
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator, PullFrame};
use tradewind_proto::v1::control_service_client::ControlServiceClient;
use tradewind_proto::v1::{
    GetRuleHistoryRequest, GetRuleRequest, HistoricRule, ListArchivedRequest, RecoverRequest,
    RecoverResponse, RestoreArchivedRequest,
};
use tradewind_rules::syntax::read_state::ReadState;

use super::fixtures::{Node, channel, eventually, put, rules, start};
use crate::Orchestrator;
use crate::command::DriverCommand;

async fn recover(
    orchestrator: &Orchestrator,
    from: Vec<String>,
) -> Result<RecoverResponse, tonic::Status> {
    let mut client = ControlServiceClient::new(channel(orchestrator).await);
    eventually(client.recover(RecoverRequest { from, ..RecoverRequest::default() }))
        .await
        .map(tonic::Response::into_inner)
}

/// A follower that gives its ledger when asked.
async fn give(mut node: Node) -> Node {
    let asked =
        |said: &FromOrchestrator| matches!(said, FromOrchestrator::LedgerRequest).then_some(());
    node.hear(asked).await.unwrap();
    let ledger = node.ledger.as_ref().unwrap().replacement();
    node.say(&FromNode::Ledger(ledger)).await;
    node
}

/// A node that holds three commits.
async fn fleet(orchestrator: &Orchestrator) -> Ledger {
    let mut client = rules(orchestrator).await;
    let mut node = Node::join(orchestrator, "n1", None).await;
    for port in 9001..9004 {
        client.put_rule(put("a", port)).await.unwrap();
    }
    node.reach(3).await;
    node.ledger.clone().unwrap()
}

/// An orchestrator that began at the first commit of `fleet`, and its fleet's ledger.
async fn old_copy(home: &Path, copy: &Path) -> Ledger {
    let orchestrator = start(home).await;
    orchestrator.shutdown().await;
    for name in ["store.redb", "cluster.key"] {
        fs::copy(home.join(name), copy.join(name)).unwrap();
    }
    let orchestrator = start(home).await;
    let ledger = fleet(&orchestrator).await;
    orchestrator.shutdown().await;
    ledger
}

#[tokio::test]
async fn lost_store_rejects_writes_until_recovered() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let ledger = fleet(&orchestrator).await;
    orchestrator.shutdown().await;
    fs::remove_file(home.path().join("store.redb")).unwrap();

    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let refused = client.put_rule(put("b", 9001)).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(refused.get_error_details().error_info().unwrap().reason, "FENCED");

    let node = Node::join(&orchestrator, "n1", Some(ledger.clone())).await;
    assert!(node.welcome.fenced);
    let (mut node, recovered) = tokio::join!(give(node), recover(&orchestrator, Vec::new()));
    let recovered = recovered.unwrap();
    assert_eq!((recovered.rules, recovered.orphaned), (1, 0));
    assert_eq!(recovered.position.unwrap().epoch, 2);

    // The stream continues without a full snapshot.
    node.reach(4).await;
    assert!(node.deltas.iter().all(|delta| !delta.is_replace()));
    client.put_rule(put("b", 9001)).await.unwrap();
    node.reach(5).await;
    assert_eq!(node.ledger.as_ref().unwrap().head().epoch, Epoch(2));

    // The recovery survives a restart.
    orchestrator.shutdown().await;
    let orchestrator = start(home.path()).await;
    assert_eq!(orchestrator.fenced(), None);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn relay_list_is_withheld_until_store_is_recovered() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let ledger = fleet(&orchestrator).await;
    orchestrator.shutdown().await;
    fs::remove_file(home.path().join("store.redb")).unwrap();

    let orchestrator = start(home.path()).await;
    let mut listed = orchestrator.shared().fleet.relays.listen();
    let _relay = Node::join_as_relay(&orchestrator, "sin", None).await;
    eventually(listed.changed()).await.unwrap();

    let node = Node::join_as_relay(&orchestrator, "fra", Some(ledger)).await;
    let (mut node, recovered) = tokio::join!(give(node), recover(&orchestrator, Vec::new()));
    recovered.unwrap();

    let relays = |said: &FromOrchestrator| match said {
        FromOrchestrator::Relays(list) => Some(list.relays.len()),
        _ => None,
    };
    assert_eq!(node.hear(relays).await.unwrap(), 1);
    assert_eq!(node.ledger.as_ref().unwrap().head().epoch, Epoch(2), "the recovery came first");
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn recovery_succeeds_with_one_reachable_node() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let ledger = fleet(&orchestrator).await;
    orchestrator.shutdown().await;
    fs::remove_file(home.path().join("store.redb")).unwrap();

    let mut body = BytesMut::new();
    encode_pull_frame(&PullFrame::Delta(ledger.replacement()), &mut body);
    let body = body.freeze();
    let peer = Router::new().route("/v1/configuration", get(move || async move { body }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let good = format!("http://{}", listener.local_addr().unwrap());
    let serving = tokio::spawn(async move { axum::serve(listener, peer).await });

    let orchestrator = start(home.path()).await;
    let bad = "http://127.0.0.1:1".to_owned();
    let recovered = recover(&orchestrator, vec![bad.clone(), good]).await.unwrap();

    assert_eq!(recovered.rules, 1);
    assert_eq!(recovered.failures[0].from, bad);
    assert_eq!(orchestrator.fenced(), None);
    serving.abort();
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn diverged_backup_merges_with_follower_state() {
    let (home, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ledger = old_copy(home.path(), copy.path()).await;

    // The copy knows no nodes, so it accepts writes before any of them connects.
    let restored = start(copy.path()).await;
    let mut client = rules(&restored).await;
    for (rule, port) in [("only-here", 9009), ("a", 9010), ("a", 9011), ("a", 9012)] {
        client.put_rule(put(rule, port)).await.unwrap();
    }

    let node = Node::join(&restored, "n1", Some(ledger.clone())).await;
    // A second node with the same ledger does not have to send it.
    let mut other = Node::join(&restored, "n2", Some(ledger)).await;
    let mut node = give(node).await;
    while node.ledger.as_ref().unwrap().head().epoch < Epoch(2) {
        node.next().await.unwrap();
    }

    let merged = node.ledger.clone().unwrap();
    assert_eq!(merged.live_count(), 2);
    other.reach(merged.head().revision.0).await;
    assert_eq!(restored.fenced(), None);
    client.put_rule(put("b", 9001)).await.unwrap();
    node.reach(merged.head().revision.0 + 1).await;

    // Both sides wrote the same version: one is now active, and the other is archived.
    let history = GetRuleHistoryRequest { id: "a".into(), ..Default::default() };
    let versions = client.get_rule_history(history).await.unwrap().into_inner().versions;
    let lost = versions.iter().find(|one| one.kind == "archived").unwrap();
    let mut control = ControlServiceClient::new(channel(&restored).await);
    let all = ListArchivedRequest::default();
    let archived = control.list_archived(all.clone()).await.unwrap().into_inner();
    assert_eq!((archived.total, archived.versions[0].version.as_ref()), (1, Some(lost)));

    let back = RestoreArchivedRequest { rule: "a".into(), number: 0 };
    control.restore_archived(back).await.unwrap();
    let now = client.get_rule(GetRuleRequest { id: "a".into() }).await.unwrap().into_inner();
    assert_eq!(now.rule.unwrap().rule, lost.rule.as_ref().unwrap().rule);
    assert_eq!(control.list_archived(all).await.unwrap().into_inner().total, 0);
    restored.shutdown().await;
}

#[tokio::test]
async fn merged_versions_stay_in_rule_history() {
    let (home, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ledger = old_copy(home.path(), copy.path()).await;
    let restored = start(copy.path()).await;
    let mut node = give(Node::join(&restored, "n1", Some(ledger)).await).await;
    while node.ledger.as_ref().unwrap().head().epoch < Epoch(2) {
        node.next().await.unwrap();
    }

    let mut client = rules(&restored).await;
    let history = || GetRuleHistoryRequest { id: "a".into(), ..Default::default() };
    let mut listed = Vec::new();
    for write in [None, Some(put("a", 9009)), Some(put("a", 9010))] {
        if let Some(write) = write {
            client.put_rule(write).await.unwrap();
        }
        let versions = client.get_rule_history(history()).await.unwrap().into_inner().versions;
        let line = |one: &HistoricRule| (one.rule.as_ref().unwrap().version, one.kind.clone());
        listed.push(versions.iter().map(line).collect::<Vec<_>>());
    }

    let line = |version: u64, kind: &str| (version, kind.to_owned());
    let (merged, next) = (line(3, "merged"), line(4, "written"));
    assert_eq!(listed[0], std::slice::from_ref(&merged));
    assert_eq!(listed[1], [next.clone(), merged.clone()]);
    assert_eq!(listed[2], [line(5, "written"), next, merged]);
    restored.shutdown().await;
}

#[tokio::test]
async fn lagging_node_catches_up_incrementally_after_orchestrator_restart() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut late = Node::join(&orchestrator, "n2", None).await;
    late.reach(0).await;
    let old = late.ledger.clone();
    fleet(&orchestrator).await;
    orchestrator.shutdown().await;
    let orchestrator = start(home.path()).await;
    let mut node = Node::join(&orchestrator, "n2", old).await;
    node.reach(3).await;
    assert!(!node.welcome.fenced && node.deltas.iter().all(|delta| !delta.is_replace()));
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn writes_wait_for_known_nodes_after_restore() {
    let (home, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let mut node = Node::join(&orchestrator, "n1", None).await;
    client.put_rule(put("a", 9001)).await.unwrap();
    node.reach(1).await;
    for name in ["store.redb", "cluster.key"] {
        fs::copy(home.path().join(name), copy.path().join(name)).unwrap();
    }

    client.put_rule(put("a", 9002)).await.unwrap();
    node.reach(2).await;
    let ledger = node.ledger.clone();
    orchestrator.shutdown().await;

    // The node is known to the copy: the write waits for it, and then for its ledger.
    let restored = start(copy.path()).await;
    let mut client = rules(&restored).await;
    let write = tokio::spawn(async move { client.put_rule(put("a", 9003)).await });
    let node = Node::join(&restored, "n1", ledger.clone()).await;
    assert!(node.welcome.fenced && !write.is_finished());
    let _node = give(node).await;
    let written = eventually(write).await.unwrap().unwrap().into_inner();
    assert_eq!(written.result.unwrap().version, 3);
    restored.shutdown().await;

    // An orchestrator that is not behind its node accepts writes immediately.
    let orchestrator = start(home.path()).await;
    let _node = Node::join(&orchestrator, "n1", ledger).await;
    let written = rules(&orchestrator).await.put_rule(put("a", 9003)).await.unwrap();
    assert_eq!(written.into_inner().position.unwrap().revision, 3);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn cancelled_queued_write_is_not_applied() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut node = Node::join(&orchestrator, "n1", None).await;
    rules(&orchestrator).await.put_rule(put("a", 9001)).await.unwrap();
    node.reach(1).await;
    let ledger = node.ledger.clone();
    orchestrator.shutdown().await;

    // Writes wait for the node that it knows.
    let orchestrator = start(home.path()).await;
    let (reply, answer) = oneshot::channel();
    let write = DriverCommand::Write(
        write_from_put(put("a", 9002), ReadState::of_new_rules()).unwrap(),
        None,
        reply,
    );
    orchestrator.shared().records.commands.send(write).await.unwrap();
    drop(answer);

    let _node = Node::join(&orchestrator, "n1", ledger).await;
    let written = rules(&orchestrator).await.put_rule(put("a", 9003)).await.unwrap().into_inner();
    assert_eq!(written.result.unwrap().version, 2, "the one before it was not made");
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn refuses_to_recover_from_stale_node() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    // Recovering a healthy store changes nothing.
    let well = recover(&orchestrator, Vec::new()).await.unwrap();
    assert_eq!(well.position, well.branch);

    let mut node = Node::join(&orchestrator, "n2", None).await;
    node.reach(0).await;
    let stale = node.ledger.clone().unwrap();
    let ledger = fleet(&orchestrator).await;
    orchestrator.shutdown().await;
    fs::remove_file(home.path().join("store.redb")).unwrap();

    let orchestrator = start(home.path()).await;
    // This node reports a newer ledger, but disconnects before it can send it.
    drop(Node::join(&orchestrator, "n1", Some(ledger)).await);

    let mut body = BytesMut::new();
    encode_pull_frame(&PullFrame::Delta(stale.replacement()), &mut body);
    let body = body.freeze();
    let peer = Router::new().route("/v1/configuration", get(move || async move { body }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = tokio::spawn(async move { axum::serve(listener, peer).await });

    let refused = recover(&orchestrator, vec![url]).await.unwrap_err();
    assert_eq!(refused.get_error_details().error_info().unwrap().reason, "LESS_THAN_THE_FLEET");
    assert!(orchestrator.fenced().is_some());
    serving.abort();
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn unsolicited_ledger_closes_stream() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut node = Node::join(&orchestrator, "n1", None).await;
    node.reach(0).await;
    let ledger = node.ledger.as_ref().unwrap().replacement();
    node.say(&FromNode::Ledger(ledger)).await;
    let ended = node.hear(|_| None::<()>).await.unwrap_err();
    assert_eq!(ended.code(), Code::InvalidArgument);
    orchestrator.shutdown().await;
}
