//! Nodes whose release is too old for the orchestrator, or for some of the fleet's rules.

use std::assert_matches;
use std::path::Path;

use serde_json::{Value, json};
use tonic::{Code, Request, Status};
use tradewind_model::ledger::Ledger;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::samples::hello;
use tradewind_proto::v1::ListNodesRequest;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;

use super::fixtures::{Node, channel, node_key, rules, start};
use super::protection::{app, apply, problems_by_kind, request, site, site_of_format_21};
use crate::Orchestrator;
use crate::store::STORE_FILE;
use crate::store::node_table::{NodeChange, write_nodes};

const UNSUPPORTED_FORMAT: u32 = LOWEST_RULE_FORMAT - 1;

/// A rule without protection that needs format 21, because it has no targets.
fn dispatcher(header: &str) -> Value {
    let filters = json!([{ "dispatch": { "by": { "header": header }, "rules": { "a": "b" } } }]);
    json!({ "match": { "hosts": ["a.test"] }, "filters": filters })
}

/// Connects a node that does not trust the fleet yet.
async fn join(orchestrator: &Orchestrator, name: &str, format: u32) -> Result<Node, Status> {
    Node::connect(orchestrator, name, None, node_key(9), |hello| hello.rule_format = format).await
}

/// Connects the node `old`, which trusts the fleet and so would follow a drain order.
async fn join_trusting(
    orchestrator: &Orchestrator,
    format: u32,
    ledger: Option<Ledger>,
) -> Result<Node, Status> {
    let trusting = |hello: &mut Hello| {
        hello.rule_format = format;
        hello.trusted_key = Some(orchestrator.shared().cluster.keys.key.public());
    };
    Node::connect(orchestrator, "old", ledger, node_key(9), trusting).await
}

/// Starts an orchestrator whose store remembers the node `old` with an unsupported format.
async fn start_with_unsupported_member(home: &Path) -> Orchestrator {
    start(home).await.shutdown().await;

    let database = redb::Database::open(home.join(STORE_FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    let old = Hello { rule_format: UNSUPPORTED_FORMAT, ..hello("old") };
    write_nodes(&transaction, &[NodeChange::Hello(Box::new(old))]).unwrap();
    transaction.commit().unwrap();
    drop(database);

    start(home).await
}

fn assert_names_upgrade_step(refused: &Status) {
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("upgrade the whole fleet to"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_below_lowest_format_is_drained_and_refused() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;

    let mut node = join_trusting(&orchestrator, UNSUPPORTED_FORMAT, None).await.unwrap();

    assert_matches!(node.next().await, Ok(FromOrchestrator::Drain(true)));
    assert_names_upgrade_step(&node.next().await.unwrap_err());
    assert!(problems_by_kind(&orchestrator)["node_refused"].contains("upgrade the whole fleet"));
    assert!(orchestrator.shared().fleet.followers().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn known_node_below_lowest_format_is_refused_without_drain() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start_with_unsupported_member(home.path()).await;

    let joined = join_trusting(&orchestrator, UNSUPPORTED_FORMAT, None).await;

    assert_names_upgrade_step(&joined.err().expect("the refusal is the first message"));
    assert!(problems_by_kind(&orchestrator)["node_refused"].contains("upgrade the whole fleet"));
    assert!(join_trusting(&orchestrator, LOWEST_RULE_FORMAT, None).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn forgotten_member_below_lowest_format_is_refused_without_drain() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    apply(&orchestrator, json!({ "a": app("a.test", "a") })).await.unwrap();
    let ledger = orchestrator.shared().records.view().ledger.clone();

    let joined = join_trusting(&orchestrator, UNSUPPORTED_FORMAT, Some(ledger)).await;

    assert_names_upgrade_step(&joined.err().expect("the refusal is the first message"));
}

#[tokio::test(flavor = "multi_thread")]
async fn remembered_node_below_lowest_format_blocks_only_newer_fields() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start_with_unsupported_member(home.path()).await;
    let mut fleet = FleetServiceClient::new(channel(&orchestrator).await);

    let listed = fleet.list_nodes(ListNodesRequest::default()).await.unwrap().into_inner();
    let accepted = apply(&orchestrator, json!({ "a": site("a.test", "staff") })).await;
    let refused = apply(&orchestrator, json!({ "b": site_of_format_21("b.test") })).await;

    assert_eq!(listed.lowest_rule_format, Some(LOWEST_RULE_FORMAT));
    assert!(accepted.is_ok(), "{accepted:?}");
    assert!(refused.unwrap_err().message().contains("on old,"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_old_node_that_would_block_host() {
    let mut elsewhere = site_of_format_21("a.test");
    elsewhere["nodes"] = json!({ "regions": ["sin"] });

    for (rule, format, refusal) in [
        (site_of_format_21("a.test"), 20, Some("return 503 for a.test")),
        (site_of_format_21("a.test"), 21, None),
        (site("a.test", "staff"), 20, None),
        (elsewhere, 20, None),
        (dispatcher("cell"), 20, None),
    ] {
        let home = tempfile::tempdir().unwrap();
        let orchestrator = start(home.path()).await;
        apply(&orchestrator, json!({ "a": rule })).await.unwrap();

        let refused = join(&orchestrator, "old", format).await.err();
        assert_eq!(refused.is_some(), refusal.is_some(), "{rule}: {refused:?}");
        if let Some((refused, text)) = refused.zip(refusal) {
            assert!(refused.message().contains(text), "{refused}");
            assert!(problems_by_kind(&orchestrator)["node_refused"].contains(text));
            assert!(orchestrator.shared().fleet.followers().is_empty());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_node_is_drained_until_it_is_admitted() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    apply(&orchestrator, json!({ "api": site_of_format_21("a.test") })).await.unwrap();

    let mut node = join_trusting(&orchestrator, 20, None).await.unwrap();
    assert_matches!(node.next().await, Ok(FromOrchestrator::Drain(true)));
    assert!(node.next().await.unwrap_err().message().contains("too old for site api"));

    apply(&orchestrator, json!({ "api": null })).await.unwrap();
    let mut node = join_trusting(&orchestrator, 20, None).await.unwrap();
    assert_matches!(node.next().await, Ok(FromOrchestrator::Drain(false)));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_node_blocks_only_unforced_protection_changes() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    apply(&orchestrator, json!({ "cells": dispatcher("cell") })).await.unwrap();
    let _old = join(&orchestrator, "old", 20).await.unwrap();

    apply(&orchestrator, json!({ "cells": dispatcher("shard") })).await.unwrap();
    let mut protected = dispatcher("shard");
    let access = json!({ "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } });
    protected["filters"].as_array_mut().unwrap().push(access);
    let protecting = json!({ "cells": protected });
    let refused = apply(&orchestrator, protecting.clone()).await.unwrap_err();
    assert!(refused.message().contains("too old"), "{refused}");

    let mut forced = Request::new(request(&protecting));
    forced.metadata_mut().insert("x-tradewind-force", "true".parse().unwrap());
    rules(&orchestrator).await.apply_rules(forced).await.unwrap();
    for name in ["old", "another"] {
        assert!(join(&orchestrator, name, 20).await.is_ok(), "{name}");
    }
}
