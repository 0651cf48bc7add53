//! What `sync` writes in place of the rules that its token does not allow.

use tradewind_import::input_state::InputState;
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_rules::word::Word;

use super::*;
use crate::inherited::{InheritedRules, WantedRule};

const OPEN: &str = "targets: [{ pool: prod/web }]";
const PROTECTED: &str = "targets: [{ pool: prod/web }], \
                         filters: [{ access: { allow: [{ clientAddress: [192.0.2.0/24] }] } }]";
const PROTECTING_SITE: &str =
    "site: {}, filters: [{ access: { allow: [{ clientAddress: [192.0.2.0/24] }] } }]";

type Rules = BTreeMap<RuleId, Bytes>;

fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

/// Rules from their ids, hosts and other fields.
fn rules(all: &[(&str, &str, &str)]) -> Rules {
    let rule = |(id, hosts, rest): &(&str, &str, &str)| {
        let matching = if hosts.is_empty() {
            String::new()
        } else {
            format!("match: {{ hosts: [{hosts}] }},")
        };
        let text = format!("id: {id}\ndata: {{ {matching} {rest} }}\n");
        let rule = rules_from_yaml_or_json(&text).unwrap().remove(0);
        (rule.id, rule.data)
    };
    all.iter().map(rule).collect()
}

fn stored((id, data): (&RuleId, &Bytes)) -> FetchedRule {
    FetchedRule {
        id: id.to_string(),
        data: Some(data.clone()),
        version: 1,
        revision: 1,
        created_ms: 0,
        changed_ms: 0,
        retired: false,
        kind: Word::default(),
        node: String::new(),
        author: String::new(),
        message: String::new(),
        rollout: None,
        has_later_fields: false,
    }
}

/// The rules after a commit for which the wanted versions of `ids` and the host `x.org` are denied.
fn after(held: &Rules, wanted: &Rules, ids: &[&str], has_routes: bool) -> Rules {
    let write = |text: &&str| ((id(text), wanted.get(&id(text)).cloned()), "denied".to_owned());
    let denied = Denied {
        writes: ids.iter().map(write).collect(),
        hosts: [(HostPattern::Exact("x.org".to_owned()), "denied".to_owned())].into(),
    };
    let all: BTreeSet<&RuleId> = held.keys().chain(wanted.keys()).collect();
    let changed = all.into_iter().filter(|id| held.get(*id) != wanted.get(*id));
    let writes = changed.map(|id| ClientWrite::new(id.clone(), wanted.get(id).cloned())).collect();
    let is_due = |data: Option<&Bytes>| {
        has_routes || data.is_some_and(|data| RuleVersion::oldest(data).is_pool)
    };
    let plan = denied.plan(writes, &held.iter().map(stored).collect::<Vec<_>>(), is_due);
    assert!(ids.iter().all(|text| plan.refused.contains_key(&id(text))));
    let mut result = held.clone();
    for write in plan.writes {
        match write.data {
            Some(data) => result.insert(write.id, data),
            None => result.remove(&write.id),
        };
    }
    result
}

fn is_closed(rules: &Rules, text: &str) -> bool {
    rule_data_to_json(&rules[&id(text)]).unwrap()["respond"]["status"] == 403
}

#[test]
fn denied_host_does_not_block_other_changes() {
    let held =
        rules(&[("a", "a.test", OPEN), ("gone", "g.test", PROTECTED), ("x", "b.test", OPEN)]);
    let own = [("a", "a.test", PROTECTED), ("new", "n.test", OPEN)];
    let foreign =
        [("x", "x.org", OPEN), ("any", "", PROTECTED), ("two", "t.test, x.org", PROTECTED)];
    let wanted = rules(&[&own[..], &foreign[..]].concat());
    let expected = rules(&[own[0], own[1], ("two", "t.test", PROTECTED)]);
    assert_eq!(after(&held, &wanted, &["x", "any", "two"], true), expected);
}

#[test]
fn denied_route_is_kept_only_if_protection_is_unchanged() {
    let held = rules(&[("a", "a.test", OPEN), ("b", "b.test", OPEN)]);
    let moved = "targets: [{ pool: other/web }]";
    let wanted =
        rules(&[("a", "a.test", moved), ("b", "b.test", PROTECTED), ("c", "c.test", OPEN)]);
    let result = after(&held, &wanted, &["a", "b", "c"], true);
    assert_eq!(result[&id("a")], held[&id("a")]);
    assert!(is_closed(&result, "b") && is_closed(&result, "c"));
}

#[test]
fn routes_of_denied_site_fail_closed() {
    let held = rules(&[("a", "a.test", PROTECTED), ("old", "c.test", PROTECTED)]);
    let routes = [("a", "a.test", OPEN), ("b", "b.test", OPEN), ("far", "f.example", OPEN)];
    for (hosts, is_far_closed) in [("'*.test'", false), ("", true)] {
        let wanted = rules(&[&routes[..], &[("site", hosts, PROTECTING_SITE)][..]].concat());
        let result = after(&held, &wanted, &["site"], true);
        assert!(is_closed(&result, "a") && is_closed(&result, "b"));
        assert_eq!(is_closed(&result, "far"), is_far_closed);
        assert_eq!(result[&id("old")], held[&id("old")]);
    }
}

#[test]
fn protected_rule_is_kept_while_replacement_is_denied() {
    let held = rules(&[("old", "x.org", PROTECTED)]);
    assert_eq!(after(&held, &rules(&[("new", "x.org", PROTECTED)]), &["new"], true), held);
}

#[test]
fn pools_and_auth_services_are_kept_while_referenced() {
    let route =
        "targets: [{ pool: prod/web }], filters: [{ forwardAuth: { rule: login, path: /a } }]";
    let kept = [
        ("route", "x.org", route),
        ("login", "a.login.invalid", "targets: [{ pool: prod/auth }]"),
        ("auth", "", "pool: { name: prod/auth }, targets: [{ url: 'http://auth.svc' }]"),
    ];
    let gone = [
        ("web", "", "pool: { name: prod/web }, targets: [{ url: 'http://10.0.0.1' }]"),
        ("unused", "", "pool: { name: prod/unused }"),
    ];
    let held = rules(&[&kept[..], &gone[..]].concat());
    let expected = rules(&[&kept[..], &[("web", "", "pool: { name: prod/web }")][..]].concat());
    assert_eq!(after(&held, &Rules::new(), &["route"], true), expected);
    assert_eq!(after(&held, &Rules::new(), &[], false), expected);
    assert_eq!(after(&held, &Rules::new(), &[], true), Rules::new());
}

#[test]
fn route_moved_to_denied_port_leaves_default_ports() {
    let private = |rest: &str| format!("match: {{ ports: [in] }}, {rest}");
    let held = rules(&[("admin", "a.test", PROTECTED)]);
    let public = ("shop", "b.test", OPEN);
    let wanted = rules(&[
        ("admin.at-in", "", &private(PROTECTED)),
        ("site", "", &private(PROTECTING_SITE)),
        public,
    ]);
    assert_eq!(after(&held, &wanted, &["admin.at-in", "site"], true), rules(&[public]));
}

#[test]
fn route_keeps_protection_on_new_port_despite_incomplete_source() {
    let with_tls = "targets: [{ url: 'https://web' }]";
    let input = InputState { is_incomplete: true, hides_routes: true, ..InputState::default() };
    for (previous, expected) in [(PROTECTED, "192.0.2.0/24"), (with_tls, "403")] {
        let held = rules(&[("admin", "a.test", previous), ("hidden", "a.test", OPEN)]);
        let held = Vec::from_iter(held.iter().map(stored));
        let moved = format!("match: {{ ports: [in], hosts: [a.test] }}, {OPEN}");
        let (new_id, data) = rules(&[("admin.at-in", "", &moved)]).pop_first().unwrap();
        let rule = route_or_site(&data).unwrap();
        let mut wanted = [WantedRule { id: &new_id, rule: &rule, data }];
        let kept = InheritedRules::default().preserve(&input, &Vec::from_iter(&held), &mut wanted);
        assert_eq!(Vec::from_iter(kept.iter().map(|(id, _)| id.as_str())), ["hidden"]);
        let written = rule_data_to_json(&wanted[0].data).unwrap();
        assert_eq!(written["match"]["ports"], json!(["in"]));
        assert!(written.to_string().contains(expected), "{written}");
    }
}
