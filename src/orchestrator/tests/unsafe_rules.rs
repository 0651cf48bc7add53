//! Unsafe rules at the orchestrator: refused when they are written, and reported once stored.

use serde_json::{Value, json};
use tonic::{Code, Request, Status};
use tradewind_control::messages::commit_note::mark_restoring;
use tradewind_control::messages::rules::safety::upgrade::SAFE_DEFAULTS_FORMAT;
use tradewind_model::samples;
use tradewind_monitor::fleet::problem::{Finding, Urgency};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::problems::assessment::presentation::shown;
use tradewind_proto::v1 as proto;

use super::fixtures::{Node, rules, start};
use super::protection::{apply, request, rolling_out_shop, stage};
use crate::Orchestrator;
use crate::problems::all_problems;

fn forwarding(host: &str, target: &str) -> Value {
    json!({ "match": { "hosts": [host] }, "targets": [{ "url": format!("http://{target}") }] })
}

fn backoffice() -> Value {
    let mut rule = forwarding("*.shop.example", "app");
    rule["match"]["any"] = json!([{ "path": { "prefix": "/admin" } }]);
    rule["filters"] = json!([{ "basicAuth": { "usersFile": "staff" } }]);
    rule
}

fn without_issuer(target: &str) -> Value {
    let mut rule = forwarding("api.example", target);
    rule["filters"] = json!([{ "jwt": { "keysUrl": "https://id.example/keys" } }]);
    rule
}

/// Stores rules as a recovery does, and returns the warnings.
async fn restore(orchestrator: &Orchestrator, by_id: Value) -> Vec<String> {
    let mut request = Request::new(request(&by_id));
    mark_restoring(request.metadata_mut());
    let applied = rules(orchestrator).await.apply_rules(request).await.unwrap().into_inner();
    applied.results.into_iter().flat_map(|result| result.warnings).collect()
}

fn problems(orchestrator: &Orchestrator, kind: ProblemKind) -> Vec<Finding> {
    let records = &orchestrator.shared().records;
    records.unsafe_rules.update(&records.view().ledger);
    all_problems(orchestrator.shared()).into_iter().filter(|it| it.kind == kind).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_write_is_refused_by_every_way_of_writing() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = rolling_out_shop(home.path()).await;
    apply(&orchestrator, json!({ "backoffice": backoffice() })).await.unwrap();
    let write = json!({ "shop-acme": forwarding("acme.shop.example", "app") });
    let dry_run = proto::ApplyRulesRequest { dry_run: true, ..request(&write) };
    let mut forced = Request::new(request(&write));
    forced.metadata_mut().insert("x-tradewind-force", "true".parse().unwrap());
    let mut client = rules(&orchestrator).await;

    let refusals = [
        apply(&orchestrator, write.clone()).await.unwrap_err(),
        stage(&orchestrator, write).await.unwrap_err(),
        client.apply_rules(dry_run).await.unwrap_err(),
        client.apply_rules(forced).await.unwrap_err(),
    ];

    for refusal in refusals {
        assert_eq!(refusal.code(), Code::InvalidArgument);
        assert!(refusal.message().contains("authentication of rule backoffice"), "{refusal}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn opened_path_is_reported_once_without_paging_until_fixed() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let stored = json!({
        "backoffice": backoffice(),
        "acme": forwarding("acme.shop.example", "app"),
        "globex": forwarding("globex.shop.example", "app"),
    });
    assert_eq!(restore(&orchestrator, stored.clone()).await.len(), 2);

    let [problem] = &problems(&orchestrator, ProblemKind::RuleUnsafe)[..] else { panic!() };
    assert_eq!(problem.id(), "rule_unsafe:backoffice");
    assert_eq!(problem.urgency, Urgency::Low);
    assert!(problem.text().contains("rule globex serves /admin"), "{}", problem.text());

    apply(&orchestrator, stored).await.unwrap();
    apply(&orchestrator, json!({ "acme": forwarding("acme.shop.example", "new") })).await.unwrap();

    let site = super::protection::site("*.shop.example", "staff");
    apply(&orchestrator, json!({ "site": site })).await.unwrap();
    assert_eq!(problems(&orchestrator, ProblemKind::RuleUnsafe), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_filter_without_issuer_stays_until_its_rule_changes() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let write = |target| apply(&orchestrator, json!({ "api": without_issuer(target) }));
    assert_eq!(write("app").await.unwrap_err().code(), Code::InvalidArgument);

    restore(&orchestrator, json!({ "api": without_issuer("app") })).await;

    let [problem] = &problems(&orchestrator, ProblemKind::RuleUnsafe)[..] else { panic!() };
    assert!(problem.line().contains("anyIssuer"), "{}", problem.line());
    write("app").await.unwrap();
    assert!(write("new").await.unwrap_err().message().contains("has no issuer"));
}

/// Writes one rule on the condition that it has its current version, as a rollback does.
async fn replace(orchestrator: &Orchestrator, id: &str, data: Value) -> Result<(), Status> {
    let view = orchestrator.shared().records.view();
    let held = view.ledger.record(&samples::id(id)).filter(|it| it.body.data().is_some());
    let mut request = request(&json!({ id: data }));
    request.writes[0].expected_version = Some(held.map_or(0, |record| record.version.get()));
    rules(orchestrator).await.apply_rules(request).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_to_unsafe_setting_is_accepted() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    restore(&orchestrator, json!({ "api": without_issuer("app") })).await;
    apply(&orchestrator, json!({ "api": forwarding("api.example", "app") })).await.unwrap();

    replace(&orchestrator, "api", without_issuer("new")).await.unwrap_err();
    replace(&orchestrator, "api", without_issuer("app")).await.unwrap();

    assert_eq!(problems(&orchestrator, ProblemKind::RuleUnsafe).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_rollback_brings_back_rule_that_opens_path() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let open = forwarding("acme.shop.example", "app");
    apply(&orchestrator, json!({ "acme": open })).await.unwrap();
    apply(&orchestrator, json!({ "acme": null, "backoffice": backoffice() })).await.unwrap();

    apply(&orchestrator, json!({ "acme": open })).await.unwrap_err();
    replace(&orchestrator, "acme", forwarding("acme.shop.example", "new")).await.unwrap_err();
    replace(&orchestrator, "acme", open).await.unwrap();

    assert_eq!(problems(&orchestrator, ProblemKind::RuleUnsafe).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_role_without_exclusive_is_reported_until_rule_is_deleted() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let database = json!({ "db": {
        "match": { "ports": ["db"] },
        "filters": [{ "tcp": {} }],
        "targets": ["tcp://db:6379"],
        "health": { "active": { "tcp": true, "expect": "master", "selectsRole": true } },
    } });
    let mut request = Request::new(request(&database));
    mark_restoring(request.metadata_mut());
    request.metadata_mut().insert("x-tradewind-force", "true".parse().unwrap());
    rules(&orchestrator).await.apply_rules(request).await.unwrap();

    let [problem] = &problems(&orchestrator, ProblemKind::RuleUnsafe)[..] else { panic!() };
    assert!(problem.line().contains("exclusive: false"), "{}", problem.line());

    apply(&orchestrator, json!({ "db": null })).await.unwrap();
    assert_eq!(problems(&orchestrator, ProblemKind::RuleUnsafe), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_unsafe_rules_with_one_remedy_take_one_line() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let stored = (0..200).map(|number| (format!("api-{number}"), without_issuer("app")));
    restore(&orchestrator, stored.collect()).await;

    let found = problems(&orchestrator, ProblemKind::RuleUnsafe);

    assert_eq!(found.len(), 200);
    assert_eq!(shown(&found).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_warning_lasts_while_older_node_remains() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    restore(&orchestrator, json!({ "api": without_issuer("app") })).await;

    let old = Node::join_with_format(&orchestrator, "fra1", SAFE_DEFAULTS_FORMAT - 1).await;
    let [warning] = &problems(&orchestrator, ProblemKind::UpgradeChangesRule)[..] else { panic!() };
    assert!(warning.text().contains("rule api refuses every token"), "{}", warning.text());

    drop(old);
    let _new = Node::join_with_format(&orchestrator, "fra1", SAFE_DEFAULTS_FORMAT).await;
    assert_eq!(problems(&orchestrator, ProblemKind::UpgradeChangesRule), []);
}
