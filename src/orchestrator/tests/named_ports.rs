//! Rules that name ports: conflicts, unknown names, and warnings.

use serde_json::{Value, json};

use super::fixtures::{Node, eventually, start};
use super::protection::{apply, problems_by_kind};

fn tcp(port: &str, region: &str) -> Value {
    json!({
        "match": { "ports": [port] },
        "nodes": { "regions": [region] },
        "filters": [{ "tcp": {} }, { "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } }],
        "targets": ["tcp://10.0.0.1:22"],
    })
}

fn web(port: &str) -> Value {
    json!({ "match": { "hosts": ["a.example"], "ports": [port] }, "respond": {} })
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_rule_cannot_share_its_port() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    apply(&orchestrator, json!({ "git": tcp("ssh", "eu"), "admin": web("internal") }))
        .await
        .unwrap();

    let position = || orchestrator.shared().records.view().ledger.position();
    let before = position();
    for other in [tcp("ssh", "eu"), web("ssh"), tcp("internal", "eu")] {
        let refused = apply(&orchestrator, json!({ "other": other, "fine": web("default") })).await;
        assert!(refused.unwrap_err().message().contains("cannot share port"), "{other}");
    }
    assert_eq!(position(), before);

    for write in [
        json!({ "git-us": tcp("ssh", "us"), "site": { "site": {}, "match": { "ports": ["ssh"] } } }),
        json!({ "git": null, "renamed": tcp("ssh", "eu") }),
        json!({ "git-us": null, "renamed": null }),
    ] {
        assert_eq!(apply(&orchestrator, write.clone()).await.unwrap(), "", "{write}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_port_is_reported_and_rejected_in_new_rules() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    apply(&orchestrator, json!({ "early": web("gone") })).await.unwrap();
    let node = Node::join(&orchestrator, "eu1", None).await;
    node.report_port("spare=127.0.0.1:20000-20001").await;

    let is_warned = || problems_by_kind(&orchestrator).contains_key("port_unknown");
    eventually(async {
        while !is_warned() {
            tokio::task::yield_now().await;
        }
    })
    .await;

    let refused = apply(&orchestrator, json!({ "admin": web("spare-2") })).await.unwrap_err();
    assert!(
        refused.message().contains("spare-2, but none of the rule's nodes listens on"),
        "{refused}"
    );
    apply(&orchestrator, json!({ "admin": web("spare-1"), "early": tcp("gone", "eu") }))
        .await
        .unwrap();

    apply(&orchestrator, json!({ "early": null })).await.unwrap();
    assert!(!is_warned());
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_on_different_ports_do_not_shadow_or_protect_each_other() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let locked = |mut rule: Value| {
        rule["filters"] = json!([{ "basicAuth": { "usersFile": "staff" } }]);
        rule
    };
    let site = |matching: Value| locked(json!({ "site": {}, "match": matching }));
    let removes = "this change removes authentication";
    for (write, expected, hidden) in [
        (json!({ "a": locked(web("default")), "b": web("internal") }), "", 0),
        (json!({ "a": web("default"), "b": locked(web("internal")) }), removes, 0),
        (json!({ "b": locked(web("partner")), "site": site(json!({})) }), "", 0),
        (json!({ "site": site(json!({ "ports": ["default"] })) }), removes, 0),
        (json!({ "b": locked(web("default")) }), "exposes the rule on the default ports", 1),
    ] {
        let warnings = apply(&orchestrator, write.clone()).await.unwrap();
        assert!(
            warnings.contains(expected) && warnings.is_empty() == expected.is_empty(),
            "{write}: {warnings}"
        );
        let records = &orchestrator.shared().records;
        let found = records.never_matching.clone().refresh(records.published.clone()).await;
        assert_eq!(found.unwrap().len(), hidden, "{write}");
    }
}
