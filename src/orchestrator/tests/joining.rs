//! New nodes of earlier releases, in a fleet whose rules they do not all understand.

use serde_json::{Value, json};
use tonic::{Request, Status};
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::follow::Hello;

use super::fixtures::{Node, node_key, rules, start};
use super::protection::{apply, problems_by_kind, request, site};
use crate::Orchestrator;

const FORMAT_OF_0_4: u32 = 14;

fn database(target: &str) -> Value {
    json!({ "match": { "ports": ["db"] }, "filters": [{ "tcp": {} }], "targets": [target] })
}

fn protected_database() -> Value {
    let mut rule = database("tcp://127.0.0.1:1");
    rule["filters"] =
        json!([{ "tcp": {} }, { "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } }]);
    rule
}

async fn join(orchestrator: &Orchestrator, name: &str, format: u32) -> Result<Node, Status> {
    Node::connect(orchestrator, name, None, node_key(9), |hello| hello.rule_format = format).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_old_node_that_would_expose_or_block_host() {
    let mut elsewhere = protected_database();
    elsewhere["nodes"] = json!({ "regions": ["sin"] });
    let with_filter = |filter| json!({ "targets": ["https://127.0.0.1:1"], "filters": [filter] });
    let staff = site("a.test", "staff");

    for (held, format, refusal) in [
        (json!({ "a": protected_database() }), FORMAT_OF_0_4, Some("return 503 for every host")),
        (json!({ "a": with_filter(json!({ "clientHeaders": {} })) }), 9, Some("return 503")),
        (json!({ "a": staff }), 0, Some("serve a.test without those access restrictions")),
        (json!({ "a": staff, "b": site("a.test", "guests") }), 1, Some("site b")),
        (json!({ "a": staff }), 1, None),
        (json!({ "a": elsewhere }), FORMAT_OF_0_4, None),
        (json!({ "a": with_filter(json!({ "cache": {} })) }), 5, None),
    ] {
        let home = tempfile::tempdir().unwrap();
        let orchestrator = start(home.path()).await;
        apply(&orchestrator, held.clone()).await.unwrap();

        let refused = join(&orchestrator, "old", format).await.err();
        assert_eq!(refused.is_some(), refusal.is_some(), "{held}: {refused:?}");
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
    apply(&orchestrator, json!({ "db": protected_database() })).await.unwrap();
    let trusting = |hello: &mut Hello| {
        hello.rule_format = FORMAT_OF_0_4;
        hello.takes_drain_order = true;
        hello.trusted_key = Some(orchestrator.shared().cluster.keys.key.public());
    };

    let mut node = Node::connect(&orchestrator, "old", None, node_key(9), trusting).await.unwrap();
    assert!(matches!(node.next().await, Ok(FromOrchestrator::Drain(true))));
    assert!(node.next().await.unwrap_err().message().contains("too old for rule db"));

    apply(&orchestrator, json!({ "db": null })).await.unwrap();
    let mut node = Node::connect(&orchestrator, "old", None, node_key(9), trusting).await.unwrap();
    assert!(matches!(node.next().await, Ok(FromOrchestrator::Drain(false))));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_node_blocks_only_unforced_protection_changes() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let pool = |targets: Value| json!({ "pods": { "pool": { "name": "db" }, "targets": targets } });
    apply(&orchestrator, json!({ "db": database("tcp://127.0.0.1:1") })).await.unwrap();
    apply(&orchestrator, pool(json!(["tcp://127.0.0.1:1"]))).await.unwrap();
    let _old = join(&orchestrator, "old", FORMAT_OF_0_4).await.unwrap();

    apply(&orchestrator, json!({ "db": database("tcp://127.0.0.1:2") })).await.unwrap();
    apply(&orchestrator, pool(json!([]))).await.unwrap();
    apply(&orchestrator, pool(json!(["tcp://127.0.0.1:2"]))).await.unwrap();
    let protecting = json!({ "db": protected_database() });
    let refused = apply(&orchestrator, protecting.clone()).await.unwrap_err();
    assert!(refused.message().contains("too old"), "{refused}");

    let mut forced = Request::new(request(&protecting));
    forced.metadata_mut().insert("x-tradewind-force", "true".parse().unwrap());
    rules(&orchestrator).await.apply_rules(forced).await.unwrap();
    for name in ["old", "another"] {
        assert!(join(&orchestrator, name, FORMAT_OF_0_4).await.is_ok(), "{name}");
    }
}
