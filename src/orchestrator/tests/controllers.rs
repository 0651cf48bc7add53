//! What a program relies on that keeps rules in step: listing, watching, deleting and waiting.

use std::time::Duration;

use tonic::{Code, Request};
use tonic_types::StatusExt;
use tradewind_model::limits::RETIRED;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::samples::{id, version};
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::rule_write::Kind;
use tradewind_proto::v1::{
    ApplyRulesRequest, DeleteRuleRequest, GetPropagationRequest, ListNodesRequest,
    ListRulesRequest, Match, NodeSelector, Position, RuleWrite, StoredRule, WaitForRulesRequest,
    WatchRulesRequest,
};

use super::fixtures::{Node, channel, eventually, put, rule, rules, start};
use crate::indexes::ledger_index::LedgerIndex;

fn ids(rules: &[StoredRule]) -> Vec<&str> {
    rules.iter().map(|it| it.rule.as_ref().unwrap().id.as_str()).collect()
}

fn commit(writes: impl IntoIterator<Item = Kind>) -> ApplyRulesRequest {
    let writes =
        writes.into_iter().map(|kind| RuleWrite { kind: Some(kind), ..Default::default() });
    ApplyRulesRequest { writes: writes.collect(), ..Default::default() }
}

fn after(position: Position) -> WatchRulesRequest {
    WatchRulesRequest { after: Some(position), ..Default::default() }
}

#[tokio::test]
async fn watch_rejects_foreign_or_future_position() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let own = client.put_rule(put("a", 9001)).await.unwrap().into_inner().position.unwrap();

    for (position, reason) in [
        (Position { fleet: own.fleet ^ 1, ..own }, "OTHER_FLEET"),
        (Position { revision: 9, fleet: 0, ..own }, "POSITION_AHEAD"),
    ] {
        let refusal = client.watch_rules(after(position)).await.unwrap_err();
        assert_eq!(refusal.code(), Code::OutOfRange);
        assert_eq!(refusal.get_details_error_info().unwrap().reason, reason);
    }

    let mut writer = client.clone();
    let without_fleet = after(Position { revision: 2, fleet: 0, ..own });
    let (watch, _) =
        tokio::join!(client.watch_rules(without_fleet), writer.put_rule(put("b", 9001)));
    writer.put_rule(put("c", 9001)).await.unwrap();
    assert_eq!(ids(&watch.unwrap().into_inner().message().await.unwrap().unwrap().rules), ["c"]);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn prefix_watch_gets_only_bookmarks_for_other_rules() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let request =
        WatchRulesRequest { prefix: "own-".into(), bookmarks: true, ..Default::default() };
    let mut watch = client.watch_rules(request).await.unwrap().into_inner();

    client
        .apply_rules(commit(["own-a", "other"].map(|id| Kind::Put(rule(id, 9001)))))
        .await
        .unwrap();
    assert_eq!(ids(&watch.message().await.unwrap().unwrap().rules), ["own-a"]);
    let newest = client.put_rule(put("other", 9002)).await.unwrap().into_inner().position;
    let bookmark = eventually(watch.message()).await.unwrap().unwrap();
    assert_eq!((bookmark.rules.len(), bookmark.position), (0, newest));
    orchestrator.shutdown().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn watch_falls_back_to_snapshot_after_deletions_are_compacted() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let old = client.put_rule(put("gone", 9001)).await.unwrap().into_inner().position.unwrap();
    let mut index = LedgerIndex::default();
    let mut indexed = || {
        index.follow(&orchestrator.shared().records.view().ledger, |it| {
            it.is_live_rule().then_some(())
        });
        index.rules.keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(indexed(), [id("gone")]);

    client
        .apply_rules(commit([Kind::Delete("gone".into()), Kind::Put(rule("kept", 9001))]))
        .await
        .unwrap();
    let previews = (0..RETIRED).map(|number| format!("preview-of-a-branch-{number}"));
    client
        .apply_rules(commit(previews.clone().map(|id| Kind::Put(rule(&id, 9001)))))
        .await
        .unwrap();
    client.apply_rules(commit(previews.map(Kind::Delete))).await.unwrap();
    assert_eq!(indexed(), [id("kept")]);

    let mut watch = client.watch_rules(after(old)).await.unwrap().into_inner();
    let mut message = watch.message().await.unwrap().unwrap();
    assert!(message.replace && !message.snapshot_end);
    while !message.snapshot_end {
        assert!(message.position.is_none());
        message = eventually(watch.message()).await.unwrap().unwrap();
    }
    assert_eq!(message.position, Some(Position { revision: 4, ..old }));
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn lists_rules_by_host_with_pagination() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    for (id, host) in [("a", "shop.example.com"), ("b", "blog.example.com"), ("c", "*.example.com")]
    {
        let mut rule = rule(id, 9001);
        rule.data.as_mut().unwrap().r#match =
            Some(Match { hosts: vec![host.into()], ..Default::default() });
        client.apply_rules(commit([Kind::Put(rule)])).await.unwrap();
    }

    let mut request =
        ListRulesRequest { host: "Shop.example.com".into(), page_size: 1, ..Default::default() };
    for expected in ["a", "c"] {
        let page = client.list_rules(request.clone()).await.unwrap().into_inner();
        assert_eq!(ids(&page.rules), [expected]);
        request.page_token = page.next_page_token;
    }
    assert_eq!(request.page_token, "");
    request.page_token = "not a token".into();
    assert_eq!(client.list_rules(request).await.unwrap_err().code(), Code::InvalidArgument);

    orchestrator.shutdown().await;
}

#[tokio::test]
async fn delete_with_allow_missing_is_idempotent() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    client.put_rule(put("a", 9001)).await.unwrap();

    for (expected_version, outcome) in [
        (Some(7), None),
        (Some(1), Some("retired")),
        (Some(1), Some("unchanged")),
        (None, Some("unchanged")),
    ] {
        let request = DeleteRuleRequest {
            id: "a".into(),
            expected_version,
            allow_missing: true,
            ..Default::default()
        };
        let result = client.delete_rule(request).await.ok().and_then(|it| it.into_inner().result);
        assert_eq!(result.map(|it| it.outcome).as_deref(), outcome);
    }
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn wait_reports_status_of_requested_rules_only() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let mut fleet = FleetServiceClient::new(channel(&orchestrator).await);
    let mut nowhere = rule("nowhere", 9001);
    nowhere.data.as_mut().unwrap().nodes =
        Some(NodeSelector { regions: vec!["moon".into()], ..Default::default() });
    client
        .apply_rules(commit([rule("good", 9001), rule("bad", 9001), nowhere].map(Kind::Put)))
        .await
        .unwrap();
    let mut wait = async |id: &str, timeout_ms| {
        let mut request = Request::new(WaitForRulesRequest {
            rules: vec![id.into()],
            timeout_ms,
            ..Default::default()
        });
        request.set_timeout(Duration::from_secs(10));
        fleet.wait_for_rules(request).await.map(|it| it.into_inner())
    };
    assert_eq!(wait("good", None).await.unwrap().outcome, "no_nodes", "within the call's deadline");

    let mut node = Node::join(&orchestrator, "n1", None).await;
    assert_eq!(wait("good", Some(0)).await.unwrap().outcome, "pending");
    node.reach(1).await;
    node.report_rejecting(vec![RejectedRule {
        id: id("bad"),
        version: version(1),
        why: "loop".into(),
    }])
    .await;
    client.put_rule(put("later", 9001)).await.unwrap();

    for (id, outcome, without_nodes) in
        [("good", "active", 0), ("bad", "rejected", 0), ("nowhere", "active", 1)]
    {
        let response = wait(id, None).await.unwrap();
        assert_eq!(
            (response.outcome.as_str(), response.without_nodes.len()),
            (outcome, without_nodes),
            "{id}"
        );
    }
    assert_eq!(wait("unknown", None).await.unwrap_err().code(), Code::NotFound);
    let of_good =
        fleet.get_propagation(GetPropagationRequest { rule: "good".into(), revision: 0 }).await;
    assert_eq!(of_good.unwrap().into_inner().reached, 1);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn write_reaches_node_while_stats_thread_is_blocked() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let mut node = Node::join(&orchestrator, "n1", None).await;

    let fleet = orchestrator.shared().fleet.clone();
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel();
    fleet.intake.change(move |_| {
        locked.send(()).unwrap();
        released.recv_timeout(Duration::from_mins(1)).unwrap_or_default()
    });
    is_locked.await.unwrap();

    let mut fleet_client = FleetServiceClient::new(channel(&orchestrator).await);
    let listing =
        tokio::spawn(async move { fleet_client.list_nodes(ListNodesRequest::default()).await });
    node.say(&FromNode::Traffic(Box::default())).await;
    client.put_rule(put("a", 9001)).await.unwrap();
    node.reach(1).await;

    release.send(()).expect("the thread has given up, so something has waited for it");
    assert_eq!(listing.await.unwrap().unwrap().into_inner().total, 1);
}
