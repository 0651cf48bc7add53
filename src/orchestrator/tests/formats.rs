//! Writes of rules beside nodes that do not know all of their fields.

use std::collections::BTreeSet;

use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_rules::documents::document::{ParsedRule, rule_to_proto, rules_from_yaml_or_json};
use tradewind_rules::documents::fields::FEATURES;
use tradewind_rules::documents::format::newest_feature;

use super::fixtures::{Node, channel, rules, start};
use crate::Orchestrator;

/// An example of each field and combination above `LOWEST_RULE_FORMAT`, with its format. Each
/// follows a similar rule that every node understands.
const EXAMPLES: &[(u32, &str)] = &[
    (20, "TARGETS, filters: [{ jwt: { keysFile: a, issuers: [a, b], audience: [a] } }]"),
    (21, "TARGETS, filters: [{ jwt: { keysUrl: 'https://127.0.0.1:1', anyIssuer: true } }]"),
    (20, "TARGETS, health: { active: { path: /, selectsRole: true, exclusive: true } }"),
    (
        21,
        "targets: [{ pool: a }], \
         health: { active: { path: /, selectsRole: true, exclusive: true, exclusiveBy: region } }",
    ),
    (20, "TARGETS, filters: [{ dispatch: { by: { identity: a }, rules: { b: c } } }]"),
    (21, "filters: [{ dispatch: { by: { identity: a }, rules: { b: c } } }]"),
    (20, "TARGETS, internal: { from: [a] }"),
    (21, "TARGETS, internal: { from: [a] }, filters: [{ requestHeaders: { remove: [a] } }]"),
    (20, "TARGETS, filters: [{ rateLimit: { rate: 1/s } }]"),
    (21, "TARGETS, filters: [{ rateLimit: { inFlight: 1 } }]"),
    (20, "TARGETS"),
    (21, "TARGETS, filters: [{ tenant: { host: true } }]"),
    (20, "targets: [{ pool: a, capacity: 1 }]"),
    (21, "targets: [{ pool: a, capacity: 1 }], limits: { queue: 1s }"),
];

fn parsed(data: &str) -> ParsedRule {
    let text = format!("{{ id: a, data: {{ {data} }} }}")
        .replace("TARGETS", "targets: ['https://127.0.0.1:1']");
    rules_from_yaml_or_json(&text).unwrap_or_else(|problems| panic!("{data}: {problems}")).remove(0)
}

/// Writes the rule `a`, and returns why that was refused.
async fn refusal(orchestrator: &Orchestrator, data: &str) -> Option<String> {
    let ParsedRule { id, data, .. } = parsed(data);
    let rule = rule_to_proto(&id, &data).ok();
    let request = proto::PutRuleRequest { rule, ..Default::default() };
    let refused = rules(orchestrator).await.put_rule(request).await.err()?;
    Some(refused.message().to_owned())
}

#[test]
fn every_new_field_has_example() {
    let covered: BTreeSet<_> =
        EXAMPLES.iter().filter_map(|(_, it)| newest_feature(&parsed(it).data)).collect();

    for feature in FEATURES.values() {
        assert!(covered.contains(feature), "add an example of {}", feature.text());
    }
}

#[tokio::test]
async fn rejects_fields_unsupported_by_oldest_node() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    for lowest in (LOWEST_RULE_FORMAT..=RULE_FORMAT).rev() {
        let _node = Node::join_with_format(&orchestrator, &format!("n{lowest}"), lowest).await;
        let mut fleet = FleetServiceClient::new(channel(&orchestrator).await);
        let listed =
            fleet.list_nodes(proto::ListNodesRequest::default()).await.unwrap().into_inner();
        assert_eq!(listed.lowest_rule_format, Some(lowest));
        assert_eq!(listed.rule_format, Some(RULE_FORMAT));
        for (format, data) in EXAMPLES {
            let refusal = refusal(&orchestrator, data).await;
            assert_eq!(refusal.is_some(), *format > lowest, "{data} at {lowest}: {refusal:?}");
            assert!(refusal.is_none_or(|why| why.contains("too old")), "{data}");
        }
        // An unchanged rule is not checked.
        assert_eq!(refusal(&orchestrator, "TARGETS").await, None);
    }
}

#[tokio::test]
async fn node_blocks_only_rules_that_select_it() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let _first = Node::join_with_format(&orchestrator, "n0", 20).await;
    let _second = Node::join_with_format(&orchestrator, "n1", 20).await;
    let _current = Node::join(&orchestrator, "n2", None).await;
    let jwt = "filters: [{ jwt: { keysUrl: 'https://127.0.0.1:1', anyIssuer: true } }]";
    let locked = &format!("TARGETS, {jwt}");
    let elsewhere = &format!("nodes: {{ regions: [nowhere] }}, {locked}");

    let writes: [(&str, _); _] = [
        (locked, Some("rule a has `jwt.anyIssuer` and cannot be activated on 2 nodes (n0, n1),")),
        (&format!("site: {{}}, {jwt}"), Some("site a has `jwt.anyIssuer`")),
        (
            "filters: [{ dispatch: { by: { header: a }, rules: { b: c } } }]",
            Some("would keep the previous version"),
        ),
        (elsewhere, None),
        ("site: {}", None),
        // The nodes would keep the previous version, which is for all nodes.
        (elsewhere, Some("(n0, n1),")),
    ];
    for (data, expected) in writes {
        let refusal = refusal(&orchestrator, data).await;
        assert_eq!(refusal.is_some(), expected.is_some(), "{data}: {refusal:?}");
        assert!(refusal.unwrap_or_default().contains(expected.unwrap_or_default()), "{data}");
    }
}
