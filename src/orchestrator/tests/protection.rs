//! Protecting rules at the orchestrator: rule formats, warnings, and rollouts.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tonic::{Code, Request, Status};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::record::Body;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::rollout_service_client::RolloutServiceClient;
use tradewind_proto::v1::rule_write;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_rules::documents::document::{rule_data_from_json, rule_to_proto};
use tradewind_rules::documents::rollout_proto::rollout_of;

use super::fixtures::{Node, channel, eventually, rules, start};
use crate::problems::all_problems;
use crate::{Orchestrator, OrchestratorOptions};

pub(super) fn app(host: &str, body: &str) -> Value {
    json!({ "match": { "hosts": [host] }, "respond": { "body": body } })
}

pub(super) fn site(host: &str, users: &str) -> Value {
    let filters = json!([{ "basicAuth": { "usersFile": users } }]);
    json!({ "site": {}, "match": { "hosts": [host] }, "filters": filters })
}

/// A protecting site that needs rule format 21.
pub(super) fn site_of_format_21(host: &str) -> Value {
    let filters = json!([{ "jwt": { "keysUrl": "https://127.0.0.1:1", "anyIssuer": true } }]);
    json!({ "site": {}, "match": { "hosts": [host] }, "filters": filters })
}

/// A write of rules by id; `null` deletes one.
pub(super) fn request(by_id: &Value) -> proto::ApplyRulesRequest {
    let write = |(id, data): (&String, &Value)| {
        let kind = if data.is_null() {
            rule_write::Kind::Delete(id.clone())
        } else {
            let parsed = rule_data_from_json(id, data).unwrap();
            rule_write::Kind::Put(rule_to_proto(&parsed.id, &parsed.data).unwrap())
        };
        proto::RuleWrite { kind: Some(kind), ..Default::default() }
    };
    let writes = by_id.as_object().unwrap().iter().map(write).collect();
    proto::ApplyRulesRequest { writes, ..Default::default() }
}

/// Writes everywhere at once, and returns the warnings.
pub(super) async fn apply(orchestrator: &Orchestrator, by_id: Value) -> Result<String, Status> {
    let applied = rules(orchestrator).await.apply_rules(request(&by_id)).await?.into_inner();
    Ok(applied.results.into_iter().flat_map(|one| one.warnings).collect::<Vec<_>>().join("\n"))
}

/// Writes as the prefixes say, and returns the rules of the rollout that begins.
pub(super) async fn stage(
    orchestrator: &Orchestrator,
    by_id: Value,
) -> Result<Vec<String>, Status> {
    let apply = Some(request(&by_id));
    let request = proto::StageRulesRequest { apply, by_prefix: true, ..Default::default() };
    let mut client = RolloutServiceClient::new(channel(orchestrator).await);
    let mut started = client.stage_rules(request).await?.into_inner().rules;
    started.sort();
    Ok(started)
}

pub(super) async fn rolling_out_shop(home: &std::path::Path) -> Orchestrator {
    let rollouts = vec!["shop-".parse().unwrap()];
    let options = OrchestratorOptions { rollouts, ..OrchestratorOptions::local(home) };
    Orchestrator::start(options).await.unwrap()
}

pub(super) fn rollout(orchestrator: &Orchestrator, id: &str) -> Option<String> {
    let view = orchestrator.shared().records.view();
    Some(rollout_of(view.ledger.record(&RuleId::parse(id)?)?.body.data()?)?.id)
}

pub(super) fn problems_by_kind(orchestrator: &Orchestrator) -> BTreeMap<&'static str, String> {
    all_problems(orchestrator.shared())
        .into_iter()
        .map(|one| (one.kind.as_str(), one.text()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn protection_unsupported_by_old_node_requires_force() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = rolling_out_shop(home.path()).await;
    let _understands = Node::join_with_format(&orchestrator, "newer", 21).await;
    apply(&orchestrator, json!({ "wiki": site_of_format_21("wiki.example") })).await.unwrap();

    // A member comes back with a lower format.
    drop(Node::join(&orchestrator, "old", None).await);
    let _old = Node::join_with_format(&orchestrator, "old", 20).await;

    let write =
        json!({ "shop-app": app("a.example", "a"), "shop-site": site_of_format_21("a.example") });
    let mut client = rules(&orchestrator).await;
    let dry_run = proto::ApplyRulesRequest { dry_run: true, ..request(&write) };
    let refusals = [
        apply(&orchestrator, write.clone()).await.unwrap_err(),
        stage(&orchestrator, write.clone()).await.unwrap_err(),
        client.apply_rules(dry_run).await.unwrap_err(),
    ];
    for refused in refusals {
        assert_eq!(refused.code(), Code::InvalidArgument);
        assert!(refused.message().contains("site shop-site has `jwt.anyIssuer`"), "{refused}");
        assert!(refused.message().contains("on old,"), "{refused}");
        assert!(refused.message().contains("--force"), "{refused}");
    }

    assert_eq!(orchestrator.shared().records.view().ledger.live_count(), 1);
    let unchanged =
        json!({ "wiki": site_of_format_21("wiki.example"), "b": app("b.example", "b") });
    apply(&orchestrator, unchanged).await.unwrap();

    let mut forced = Request::new(request(&write));
    forced.metadata_mut().insert("x-tradewind-force", "true".parse().unwrap());
    eventually(client.apply_rules(forced)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_removed_or_unused_protection() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let _node = Node::join(&orchestrator, "n1", None).await;
    let both = json!({ "one": site("a.example", "staff"), "all": site("*.example", "staff") });
    assert_eq!(apply(&orchestrator, both).await.unwrap(), "");
    assert_eq!(apply(&orchestrator, json!({ "one": null })).await.unwrap(), "");

    let mut elsewhere = site("*.example", "staff");
    elsewhere["nodes"] = json!({ "regions": ["ue"] });
    let warnings = apply(&orchestrator, json!({ "all": elsewhere })).await.unwrap();
    assert!(warnings.contains("removes authentication from requests for *.example"), "{warnings}");
    assert!(warnings.contains("no known node matches"), "{warnings}");
    assert!(problems_by_kind(&orchestrator)["protection_unused"].starts_with("site all:"));
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_when_site_auth_blocks_tls_passthrough() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let site = |filter: Value| json!({ "site": {}, "match": { "hosts": ["*.a.example"] }, "filters": [filter] });
    let passing = |url: &str| {
        let (filters, targets) = (json!([{ "passthrough": {} }]), json!([{ "url": url }]));
        json!({ "match": { "hosts": ["db.a.example"] }, "filters": filters, "targets": targets })
    };

    assert_eq!(apply(&orchestrator, json!({ "db": passing("https://db") })).await.unwrap(), "");
    let staff = json!({ "staff": site(json!({ "basicAuth": { "usersFile": "staff" } })) });
    for write in [staff, json!({ "db": passing("https://db2") })] {
        let warnings = apply(&orchestrator, write).await.unwrap();
        assert!(warnings.contains("for db because the basicAuth of site staff"), "{warnings}");
    }
    assert!(problems_by_kind(&orchestrator).contains_key("passthrough_closed"));

    let by_address = site(json!({ "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } }));
    assert!(
        !apply(&orchestrator, json!({ "staff": by_address }))
            .await
            .unwrap()
            .contains("passthrough")
    );
    assert_eq!(problems_by_kind(&orchestrator).get("passthrough_closed"), None);

    let staging =
        json!({ "basicAuth": { "usersFile": "staff" }, "when": [{ "hostRegex": "staging.*" }] });
    apply(&orchestrator, json!({ "staff": site(staging) })).await.unwrap();
    assert_eq!(problems_by_kind(&orchestrator).get("passthrough_closed"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_when_passthrough_bypasses_access_control() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let access =
        |list: &str, network: &str| json!({ "access": { list: [{ "clientAddress": [network] }] } });
    let rule = |host: &str, filters: Value| json!({ "match": { "hosts": [host] }, "filters": filters, "targets": [{ "url": "https://a" }] });
    let passing = |filter: Value| rule("a.example", json!([{ "passthrough": {} }, filter]));
    let check = async |write: Value, warns: bool, is_problem: bool| {
        let warnings = apply(&orchestrator, write.clone()).await.unwrap();
        let warning = "rule tls takes over HTTPS traffic for a.example from rule admin";
        assert_eq!(warnings.contains(warning), warns, "{write}");
        let problems = problems_by_kind(&orchestrator);
        assert_eq!(problems.contains_key("protection_bypassed"), is_problem, "{write}");
    };

    let office = json!([access("allow", "10.0.0.0/16")]);
    check(json!({ "admin": rule("a.example", office.clone()) }), false, false).await;

    for (filter, lets_in) in [
        (access("allow", "10.0.0.0/16"), false),
        (access("allow", "10.0.0.0/15"), true),
        (access("allow", "10.0.1.0/24"), false),
        (access("deny", "192.0.2.0/24"), true),
        (json!({ "rateLimit": { "rate": "1/s" } }), true),
    ] {
        check(json!({ "tls": passing(filter) }), lets_in, lets_in).await;
    }

    let mut plain = rule("a.example", office.clone());
    plain["match"]["any"] = json!([{ "scheme": "http" }]);
    let wildcard = json!({ "admin": rule("*.example", office.clone()) });
    for (write, warns, is_problem) in [
        (json!({ "admin": plain }), false, false),
        (wildcard.clone(), true, false),
        (wildcard, false, false),
        (json!({ "admin": rule("a.example", office.clone()) }), true, true),
        (json!({ "all": { "site": {}, "filters": office } }), false, false),
    ] {
        check(write, warns, is_problem).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_while_access_control_is_weakened() {
    let ca = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----";
    let certificate =
        |optional: bool| json!({ "clientCertificate": { "ca": ca, "optional": optional } });
    let access = |list: &str| json!({ "access": { list: [{ "clientAddress": ["10.0.0.0/8"] }] } });
    for (lock, open) in [(certificate(false), certificate(true)), (access("allow"), access("deny"))]
    {
        let home = tempfile::tempdir().unwrap();
        let orchestrator = start(home.path()).await;
        for (filter, warns) in [(&open, false), (&lock, false), (&open, true), (&lock, false)] {
            let mut rule = app("a.example", "");
            rule["filters"] = json!([filter]);
            let warnings = apply(&orchestrator, json!({ "app": rule })).await.unwrap();
            assert_eq!(warnings.contains("this change removes"), warns, "{filter}: {warnings}");
            assert_eq!(problems_by_kind(&orchestrator).contains_key("protection_optional"), warns);
            let records = &orchestrator.shared().records;
            let much_later = tradewind_model::moment::WallTime(u64::MAX);
            assert!(records.facts().protection.optional_protection(much_later).is_empty());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_when_site_protects_its_own_auth_service() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let site = |path: &str| {
        let filters = json!([{ "forwardAuth": { "rule": "login", "path": path } }]);
        json!({ "site": {}, "match": { "hosts": ["*.a.example"] }, "filters": filters })
    };
    let together = json!({ "login": app("auth.a.example", ""), "staff": site("/a") });
    for write in [together, json!({ "staff": site("/b") })] {
        let warnings = apply(&orchestrator, write).await.unwrap();
        assert!(
            warnings.contains("auth service's own rule login (for auth.a.example)"),
            "{warnings}"
        );
    }
    assert!(problems_by_kind(&orchestrator)["auth_service_protected"].starts_with("site staff:"));

    let moved = json!({ "login": app("auth.b.example", ""), "staff": site("/c") });
    assert_eq!(apply(&orchestrator, moved).await.unwrap(), "");
    assert_eq!(problems_by_kind(&orchestrator).get("auth_service_protected"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_rolls_out_together_with_its_protecting_site() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = rolling_out_shop(home.path()).await;
    let write = json!({
        "admin": app("a.example", "1"),
        "blog": app("blog.example", "1"),
        "shop-site": site("a.example", "staff"),
    });
    assert_eq!(stage(&orchestrator, write.clone()).await.unwrap(), ["admin", "shop-site"]);
    let first = rollout(&orchestrator, "admin").unwrap();
    assert!(stage(&orchestrator, write).await.unwrap().is_empty(), "a repeat changes nothing");
    assert_eq!(rollout(&orchestrator, "admin"), Some(first.clone()));

    // Whichever of them changes, the other one follows it into the new rollout.
    let changes = [
        json!({ "shop-site": site("a.example", "all") }),
        json!({ "admin": app("a.example", "2") }),
    ];
    for change in changes {
        assert_eq!(stage(&orchestrator, change).await.unwrap(), ["admin", "shop-site"]);
        assert_eq!(rollout(&orchestrator, "admin"), rollout(&orchestrator, "shop-site"));
        assert_ne!(rollout(&orchestrator, "admin"), Some(first.clone()));
    }
    let at_once = apply(&orchestrator, json!({ "admin": app("a.example", "3") })).await.unwrap();
    assert!(at_once.contains("site shop-site is still being rolled out"), "{at_once}");

    let mut client = RolloutServiceClient::new(channel(&orchestrator).await);
    let abort = proto::ControlRolloutRequest { name: "shop-site".into(), action: "abort".into() };
    let warnings = client.control_rollout(abort).await.unwrap().into_inner().warnings;
    assert_eq!(
        warnings,
        ["shop-site: this change removes authentication from requests for a.example"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn protection_cannot_be_removed_before_rollout_completes() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = rolling_out_shop(home.path()).await;
    let staged = json!({ "shop-app": app("a.example", "1"), "site": site("a.example", "staff") });
    assert_eq!(stage(&orchestrator, staged.clone()).await.unwrap(), ["shop-app"]);
    apply(&orchestrator, staged).await.unwrap();

    let deleted = json!({ "shop-app": app("a.example", "public"), "site": null });
    let refused = stage(&orchestrator, deleted).await.unwrap_err();
    assert!(refused.message().contains("deleting site would remove"), "{refused}");
    let moved = json!({ "shop-app": app("b.example", "1"), "site": site("b.example", "staff") });
    assert_eq!(stage(&orchestrator, moved).await.unwrap(), ["shop-app", "site"]);
    let both = json!({ "shop-app": null, "site": null });
    assert!(stage(&orchestrator, both).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_conflicting_sticky_cookies() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let rule = |host: &str, port: u16, cookie: &str| {
        let targets = json!([{ "url": format!("http://127.0.0.1:{port}") }]);
        let balance = json!({ "sticky": { "cookie": cookie } });
        json!({ "match": { "hosts": [host] }, "targets": targets, "balance": balance })
    };
    apply(&orchestrator, json!({ "a": rule("a.example", 1, "at") })).await.unwrap();
    for (other, is_warned_of) in [
        (rule("a.example", 1, "at"), false),
        (rule("a.example", 2, "other"), false),
        (rule("b.example", 2, "at"), false),
        (rule("*.example", 2, "at"), true),
    ] {
        let warnings = apply(&orchestrator, json!({ "b": other })).await.unwrap();
        assert_eq!(warnings.contains("rule a sets the sticky cookie at"), is_warned_of, "{other}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn suggests_remember_by_when_auth_is_cached_by_url() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut auth = json!({ "rule": "login", "path": "/", "remember": "30s" });
    let shop =
        |auth: &Value| json!({ "shop": { "respond": {}, "filters": [{ "forwardAuth": auth }] } });
    apply(&orchestrator, shop(&auth)).await.unwrap();
    assert!(problems_by_kind(&orchestrator)["approvals_by_url"].contains("shop"));
    auth["rememberBy"] = json!({ "cookies": ["session"], "identityHeader": "remote-user" });
    apply(&orchestrator, shop(&auth)).await.unwrap();
    assert_eq!(problems_by_kind(&orchestrator).get("approvals_by_url"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn stricter_validation_applies_only_to_new_or_changed_rules() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let api = |body| json!({ "match": { "any": [{ "path": { "prefix": "/api/*" } }] }, "respond": { "body": body } });
    let stored = rule_data_from_json("api", &api("one")).unwrap();
    let intent =
        Intent { id: stored.id, body: Body::Live(stored.data), expected: None, version: None };
    let write = Write { intents: vec![intent], ..Write::default() };
    orchestrator.shared().records.write(write).await.unwrap();

    apply(&orchestrator, json!({ "api": api("one"), "shop": app("shop.example", "a") }))
        .await
        .unwrap();
    for refused in [json!({ "api": api("two") }), json!({ "copy": api("one") })] {
        assert_eq!(apply(&orchestrator, refused).await.unwrap_err().code(), Code::InvalidArgument);
    }
}
