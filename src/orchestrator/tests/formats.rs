//! Writes of rules beside nodes that do not know all of their fields.

use std::collections::BTreeSet;

use tradewind_model::rule::RULE_FORMAT;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_rules::wire::document::{ParsedRule, rule_to_proto, rules_from_yaml_or_json};
use tradewind_rules::wire::fields::{FEATURES, Feature};
use tradewind_rules::wire::format::newest_feature;

use super::fixtures::{Node, channel, rules, start};
use crate::Orchestrator;

/// An example of each field and kind of value from format 6 on. The fields within one of them need no
/// example of their own.
const EXAMPLES: &[(u32, &str)] = &[
    (6, "pool: { name: a }, TARGETS"),
    (6, "home: fra, TARGETS"),
    (6, "targets: [{ pool: a }]"),
    (6, "targets: [{ URL, priority: 1 }]"),
    (6, "targets: [{ URL, leaving: true }, { url: 'http://127.0.0.1:2' }]"),
    (6, "targets: [{ URL, region: a }], balance: { regions: [{ from: [a], use: [[a]] }] }"),
    (6, "targets: [{ URL, priority: 1 }], balance: { spillBelow: 50% }"),
    (6, "TARGETS, balance: { sticky: { cookie: a } }"),
    (6, "TARGETS, filters: [{ cache: {} }]"),
    (7, "TARGETS, filters: [{ cache: { sessionCookies: [a] } }]"),
    (7, "TARGETS, filters: [{ cache: { purgeFrom: [127.0.0.1] } }]"),
    (7, "TARGETS, filters: [{ cache: { staleWhileRevalidate: 1s } }]"),
    (7, "TARGETS, filters: [{ cache: { errorTtl: 1s } }]"),
    (8, "TARGETS, filters: [{ targetTls: { insecureSkipVerify: true } }]"),
    (9, "TARGETS, retry: { hedge: false }"),
    (10, "TARGETS, retry: { methods: [POST] }"),
    (10, "TARGETS, retry: { grpcStatuses: [UNAVAILABLE] }"),
    (10, "TARGETS, health: { active: { path: /, port: 2 } }"),
    (10, "TARGETS, health: { active: { path: /, scheme: http } }"),
    (10, "TARGETS, health: { active: { path: /, statuses: ['204'] } }"),
    (10, "HOSTS, targets: [{ URL, serverName: '{host}' }]"),
    (11, "TARGETS, filters: [{ clientHeaders: {} }]"),
    (11, "TARGETS, filters: [{ rewrite: { pathTemplate: '/{a}' }, when: [{ GROUP }] }]"),
    (12, "TARGETS, match: { any: [{ peerAddress: [127.0.0.1] }] }"),
    (12, "TARGETS, match: { any: [{ not: [{ peerAddress: [127.0.0.1] }] }] }"),
    (12, "HOSTS, TARGETS, filters: [{ clientCertificate: { ca: PEM } }]"),
    (13, "HOSTS, TARGETS, filters: [{ passthrough: {} }]"),
    (17, "TARGETS, match: { ports: [default] }"),
    (17, "HOSTS, targets: [{ url: 'tcp://a:1' }], filters: [{ tcp: { terminateTls: true } }]"),
    (17, "pool: { name: a }, targets: [{ url: 'tcp://a:1' }]"),
    (14, "TARGETS, filters: [{ jwt: { keysFile: a, issuers: [a, b], audience: [a] } }]"),
    (14, "TARGETS, filters: [{ accessLog: { off: true } }]"),
    (15, "targets: [{ URL, region: a, via: fallback }]"),
    (15, "pool: { name: a }, targets: [{ URL, region: a, via: fallback }]"),
    (16, "HOSTS, TARGETS, filters: [{ clientCertificate: { ca: PEM, commonNames: [a] } }]"),
    (16, "HOSTS, TARGETS, filters: [{ clientCertificate: { ca: PEM, revokedSerials: [a] } }]"),
    (
        16,
        "HOSTS, TARGETS, filters: [{ clientCertificate: { ca: PEM, revokedFingerprints: \
         [9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08] } }]",
    ),
    (16, "TARGETS, filters: [{ forwardAuth: { rule: a, path: /, signInUrl: /start } }]"),
    (18, "TARGETS, filters: [{ abort: { percent: 10% } }]"),
    (18, "TARGETS, filters: [{ mirror: { rule: b } }]"),
    (18, "targets: [{ URL, group: a }], filters: [{ groupHeaders: { group: a, remove: [b] } }]"),
    (18, "redirect: { host: a.example, keepPort: true }"),
    (18, "TARGETS, filters: [{ redirect: { host: a.example, keepPort: true } }]"),
    (19, "TARGETS, balance: { policy: hash, hash: { header: a }, boundedLoad: true }"),
    (20, "targets: [{ URL, region: a, zone: b }]"),
    (20, "pool: { name: a }, targets: [{ URL, region: a, zone: b }]"),
    (20, "targets: [{ URL, capacity: 2 }]"),
    (20, "TARGETS, filters: [{ rateLimit: { rate: 1/s, key: { identity: a } } }]"),
    (
        20,
        "TARGETS, filters: [{ rateLimit: { rate: 1/s, key: { identity: a }, onlyFor: { b: c } } }]",
    ),
    (20, "TARGETS, filters: [{ dispatch: { by: { identity: a }, rules: { b: c } } }]"),
    (20, "TARGETS, filters: [{ dispatch: { by: { header: a }, rules: { b: c } } }]"),
    (20, "TARGETS, filters: [{ replay: { header: a, rules: { b: c } } }]"),
    (20, "TARGETS, internal: { from: [a] }"),
    (20, "targets: [{ pool: a, capacity: 2 }]"),
    (20, "TARGETS, health: { active: { path: /, selectsRole: true, exclusive: true } }"),
    (20, "TARGETS, health: { active: { path: /, fall: 3 } }"),
    (20, "TARGETS, health: { active: { path: /, rise: 3 } }"),
    (20, "TARGETS, health: { active: { path: /, expectBody: ok } }"),
    (21, "TARGETS, filters: [{ jwt: { keysUrl: 'https://a', anyIssuer: true } }]"),
    (20, "TARGETS, health: { active: { path: /, selectsRole: true, exclusive: false } }"),
    (
        21,
        "targets: [{ pool: a }], \
         health: { active: { path: /, selectsRole: true, exclusive: true, exclusiveBy: region } }",
    ),
    (21, "filters: [{ dispatch: { by: { identity: a }, rules: { b: c } } }]"),
    (21, "TARGETS, internal: { from: [a] }, filters: [{ requestHeaders: { remove: [a] } }]"),
    (19, "TARGETS, notify: false"),
    (19, "TARGETS, filters: [{ forwardAuth: { rule: a, path: /, signInUrl: '/?a={path}' } }]"),
    (19, "TARGETS, hostHeader: target"),
    (19, "TARGETS, waitForTarget: 30s"),
    (19, "TARGETS, connections: { reuse: false }"),
    (19, "TARGETS, connections: { closeWithTarget: true }"),
    (19, "TARGETS, health: { active: { path: /, headers: { a: b } } }"),
    (19, "TARGETS, health: { active: { tcp: true, send: a } }"),
    (19, "TARGETS, health: { active: { tcp: true, expect: b } }"),
    (19, "TARGETS, health: { active: { path: / }, standby: { tcp: true } }"),
    (
        19,
        "match: { hosts: [a] }, targets: ['https://a'], filters: [{ passthrough: { startTls: postgres } }]",
    ),
    (
        19,
        "match: { hosts: [a] }, targets: ['tcp://a:1'], filters: [{ tcp: { terminateTls: true, startTls: postgres } }]",
    ),
];

fn parsed(data: &str) -> ParsedRule {
    let text = format!("{{ id: a, data: {{ {data} }} }}")
        .replace("TARGETS", "targets: [{ URL }]")
        .replace("URL", "url: 'https://127.0.0.1:1'")
        .replace("HOSTS", "match: { hosts: [a.example] }")
        .replace("GROUP", "path: { regex: '/b/(?<a>.*)' }")
        .replace("PEM", r#""-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----""#);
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
fn every_field_since_format_6_has_example() {
    let covered: BTreeSet<_> =
        EXAMPLES.iter().map(|(_, it)| newest_feature(&parsed(it).data)).collect();
    // A new rule cannot have `selectsRole` without the later `exclusive`.
    let is_usable_alone = |feature: &&Feature| feature.text() != "health.active.selectsRole";
    for feature in FEATURES.values().filter(|feature| feature.format >= 6).filter(is_usable_alone) {
        assert!(covered.contains(feature), "add an example of {}", feature.text());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn rejects_fields_unsupported_by_oldest_node() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    for lowest in (5..=RULE_FORMAT).rev() {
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
async fn legacy_nodes_block_only_protection_and_cache_rules() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let _first = Node::join_with_format(&orchestrator, "n0", 0).await;
    let _second = Node::join_with_format(&orchestrator, "n1", 1).await;
    let locked = "TARGETS, filters: [{ basicAuth: { usersFile: staff } }]";
    let elsewhere = &format!("nodes: {{ regions: [nowhere] }}, {locked}");
    let writes = [
        (locked, Some("rule a protects its hosts and cannot be activated on n0,")),
        ("site: {}, filters: [{ rateLimit: { rate: 9/day } }]", Some("on 2 nodes (n0, n1),")),
        ("site: {}, limits: { maxInFlight: 9 }", Some("site a protects its hosts")),
        ("TARGETS, filters: [{ cache: {} }]", Some("rule a has a cache filter")),
        ("TARGETS, filters: [{ cache: {} }], nodes: { regions: [nowhere] }", None),
        (elsewhere, None),
        ("site: {}", None),
        // The node would keep the previous version, which is for all nodes.
        (elsewhere, Some("on n0,")),
    ];
    for (data, expected) in writes {
        let refusal = refusal(&orchestrator, data).await;
        assert_eq!(refusal.is_some(), expected.is_some(), "{data}: {refusal:?}");
        assert!(refusal.unwrap_or_default().contains(expected.unwrap_or_default()), "{data}");
    }
}
