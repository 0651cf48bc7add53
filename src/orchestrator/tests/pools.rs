//! Pools at the orchestrator: rollouts and problems.

use std::time::Duration;

use serde_json::{Value, json};
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::rule::pool::NO_ENDPOINTS_HOST;

use super::fixtures::start;
use super::protection::{apply, rolling_out_shop, rollout, stage};
use crate::Orchestrator;

fn pool(name: &str, net: usize, count: usize) -> Value {
    let target = |n: usize| json!({ "url": format!("http://10.{net}.{}.{}", n / 256, n % 256) });
    json!({ "pool": { "name": name }, "targets": (0..count).map(target).collect::<Value>() })
}

fn route(pools: &[&str]) -> Value {
    let targets: Value = pools.iter().map(|name| json!({ "pool": name })).collect();
    json!({ "match": { "hosts": ["shop.example"] }, "targets": targets })
}

fn at_home(region: &str, mut rule: Value) -> Value {
    rule["home"] = region.into();
    rule
}

/// The kinds of the problems with pools after this time.
fn kinds(orchestrator: &Orchestrator, after: Duration) -> Vec<&'static str> {
    let shared = orchestrator.shared();
    let now = WallTime(shared.clock.wall().0 + millis(after));
    let problems = shared.records.pools.problems(&shared.records.view().ledger, now);
    problems.into_iter().map(|problem| problem.kind.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_updates_bypass_rollouts() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = rolling_out_shop(home.path()).await;
    let both = json!({ "shop-pool": pool("shop", 1, 1), "shop-app": route(&["shop"]) });
    assert_eq!(stage(&orchestrator, both).await.unwrap(), ["shop-app"]);
    let running = rollout(&orchestrator, "shop-app").expect("it waits for a node");
    let moved = json!({ "shop-pool": pool("shop", 2, 1) });
    assert_eq!(stage(&orchestrator, moved).await.unwrap(), [""; 0]);
    assert_eq!(rollout(&orchestrator, "shop-pool"), None);
    assert_eq!(rollout(&orchestrator, "shop-app"), Some(running));
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_rules_with_no_or_too_many_targets() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let placeholder = json!({ "url": format!("http://{NO_ENDPOINTS_HOST}"), "weight": 0 });
    let sleeping = |pool| json!({ "targets": [{ "pool": pool }], "waitForTarget": "30s" });
    for (write, expected) in [
        (json!({ "shop": route(&["a", "b"]) }), &["no_targets"][..]),
        (json!({ "a": pool("a", 1, 1) }), &["pool_unknown"]),
        (json!({ "b": pool("b", 2, 0) }), &[]),
        (json!({ "a": pool("a", 1, 0) }), &["no_targets"]),
        (json!({ "a": pool("a", 1, 4_095), "b": pool("b", 2, 1), "c": pool("b", 1, 9) }), &[]),
        (json!({ "b": pool("b", 2, 2) }), &["pool_too_large"]),
        (
            json!({ "shop": { "match": { "hosts": ["a.mirror.owner.invalid"] }, "targets": [placeholder] } }),
            &["mirror_empty"],
        ),
        (json!({ "shop": { "targets": [placeholder] } }), &["no_targets"]),
        (json!({ "shop": sleeping("a"), "a": pool("a", 1, 0) }), &[]),
        (json!({ "shop": sleeping("misspelt") }), &["no_targets"]),
        (json!({ "shop": null }), &[]),
    ] {
        apply(&orchestrator, write).await.unwrap();
        assert_eq!(kinds(&orchestrator, Duration::ZERO), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_regional_rules_that_differ_for_one_hour() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let records = &orchestrator.shared().records;
    let never_matching = || async {
        let found = records.never_matching.clone().refresh(records.published.clone()).await;
        found.unwrap().iter().map(|(rule, _)| rule.to_string()).collect::<Vec<_>>()
    };
    let with_auth = |service: &str| {
        let mut rule = route(&["shop"]);
        rule["filters"] = json!([{ "forwardAuth": { "rule": service, "path": "/" } }]);
        rule
    };
    let [fra, iad] = ["fra", "iad"].map(|region| at_home(region, with_auth(region)));
    apply(&orchestrator, json!({ "a": fra, "b": iad, "pool": pool("shop", 1, 1) })).await.unwrap();
    let [soon, later] = [59, 61].map(|minutes| Duration::from_secs(60 * minutes));
    assert_eq!(kinds(&orchestrator, later), [""; 0]);

    apply(&orchestrator, json!({ "b": at_home("iad", route(&["shop"])) })).await.unwrap();
    assert_eq!(kinds(&orchestrator, soon), [""; 0]);
    assert_eq!(kinds(&orchestrator, later), ["homes_differ"]);
    assert_eq!(never_matching().await, [""; 0]);

    let hidden = json!({ "c": at_home("fra", route(&["shop"])), "d": route(&["shop"]) });
    apply(&orchestrator, hidden).await.unwrap();
    assert_eq!(never_matching().await, ["c", "d"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn write_warns_about_undefined_pool() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let together = json!({ "app": route(&["shop"]), "pool": pool("shop", 1, 0) });
    assert_eq!(apply(&orchestrator, together).await.unwrap(), "");
    let warned = apply(&orchestrator, json!({ "app": route(&["shop", "shpo"]) })).await.unwrap();
    assert!(warned.starts_with("pool shpo is empty"), "{warned}");
    assert_eq!(warned.lines().count(), 1, "{warned}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_empty_pool_used_by_staged_version() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = rolling_out_shop(home.path()).await;
    let pools = json!({ "old": pool("old", 1, 1), "new": pool("new", 2, 1) });
    apply(&orchestrator, pools).await.unwrap();
    apply(&orchestrator, json!({ "shop-app": route(&["old"]) })).await.unwrap();
    let next = json!({ "shop-app": route(&["new"]) });
    assert_eq!(stage(&orchestrator, next).await.unwrap(), ["shop-app"]);
    assert_eq!(kinds(&orchestrator, Duration::ZERO), [""; 0]);
    apply(&orchestrator, json!({ "new": pool("new", 2, 0) })).await.unwrap();
    assert_eq!(kinds(&orchestrator, Duration::ZERO), ["no_targets"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_global_rule_shadows_regional_rule() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let rules = json!({ "a": route(&["shop"]), "b": at_home("fra", route(&["other"])) });
    apply(&orchestrator, rules).await.unwrap();
    let records = &orchestrator.shared().records;
    let found = records.never_matching.clone().refresh(records.published.clone()).await.unwrap();
    assert_eq!(found.iter().map(|(rule, _)| rule.to_string()).collect::<Vec<_>>(), ["b"]);
}
