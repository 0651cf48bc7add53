//! Claims about the order of changes, warnings, and the scope of sites.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::rule::outline::{Outline, Protection, ProtectionKind, RuleChange};
use tradewind_model::rule::{HostPattern, NodeSelector};
use tradewind_model::samples::hello;

use super::host_index::HostIndex;
use super::order::prerequisites;
use super::scope::{Scope, ServedHosts, SiteIndex};
use super::warnings::{applies_nowhere, removed_protection, unenforced_protection};
use crate::fleet::followers::Followers;

fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

fn rule(hosts: &str) -> Outline {
    let pattern = |host: &str| match host.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(host.to_owned()),
    };
    Outline { hosts: hosts.split_whitespace().map(pattern).collect(), ..Outline::default() }
}

fn protected(hosts: &str, users: &'static str) -> Outline {
    let (kind, settings) = (ProtectionKind::Authentication, Bytes::from(users));
    let protections =
        vec![Protection { kind, when: Vec::new(), settings, admits_strangers: false }];
    Outline { protections, ..rule(hosts) }
}

fn site(hosts: &str) -> Outline {
    Outline { is_site: true, ..protected(hosts, "anna") }
}

fn only_in(region: &str, outline: Outline) -> Outline {
    let nodes = NodeSelector { regions: vec![region.to_owned()], labels: BTreeMap::new() };
    Outline { nodes, ..outline }
}

fn change(name: &str, before: Option<Outline>, after: Option<Outline>) -> RuleChange {
    RuleChange { id: id(name), before, after }
}

#[test]
fn host_index_finds_overlapping_patterns() {
    let patterns = ["", "*.com", "*.a.com", "a.com", "x.a.com", "xa.com", "a.org"];
    let mut index = HostIndex::default();
    patterns.iter().for_each(|text| index.insert_rule(&rule(text), *text));
    let cases: [(&str, &[&str]); 5] = [
        ("a.com", &["", "*.com", "a.com"]),
        ("y.x.a.com", &["", "*.com", "*.a.com"]),
        ("*.a.com", &["", "*.com", "*.a.com", "x.a.com"]),
        ("*.org", &["", "a.org"]),
        ("", &patterns),
    ];
    for (asked, expected) in cases {
        let found: BTreeSet<&str> = index.overlapping_rule(&rule(asked)).into_iter().collect();
        assert_eq!(found, expected.iter().copied().collect(), "{asked}");
    }
    assert_eq!(index.including(rule("*.a.com").hosts.first()), ["", "*.com", "*.a.com"]);
}

#[test]
fn changes_are_ordered_to_keep_hosts_protected() {
    let changes = [
        change("app", None, Some(rule("a.shop"))),
        change("admin", None, Some(protected("a.shop", "anna"))),
        change("site", None, Some(site("*.shop"))),
        change("blog", None, Some(rule("blog"))),
        change("blog-site", Some(site("blog")), Some(site("blog"))),
        change("wiki", Some(rule("wiki")), None),
        change("wiki-site", Some(site("wiki")), None),
    ];
    let first = prerequisites(&changes, &[]).unwrap();
    let first: Vec<Vec<&str>> =
        first.iter().map(|ids| ids.iter().map(|id| id.as_str()).collect()).collect();
    let expected: [&[&str]; 7] = [&["admin", "site"], &["site"], &[], &[], &[], &[], &["wiki"]];
    assert_eq!(first, expected);
}

#[test]
fn warns_when_change_removes_authentication_from_host() {
    let warned = |changes: &[RuleChange], others: &[Outline]| {
        let other = id("other");
        let others = others.iter().map(|outline| (&other, outline));
        let found = removed_protection(changes, others, ServedHosts::default);
        found.into_iter().map(|(_, text)| text).collect::<Vec<_>>().join("\n")
    };

    let before = protected("a.shop b.shop", "anna");
    let to = |after: Option<Outline>| [change("app", Some(before.clone()), after)];
    let mut conditional = before.clone();
    conditional.protections[0].when.push(Bytes::from("/admin"));
    let narrower = Outline { alternatives: vec![Bytes::from("/admin")], ..before.clone() };
    let weaker = [rule("a.shop b.shop"), conditional, narrower, only_in("fra", before.clone())];

    for after in weaker.map(Some).into_iter().chain([None]) {
        let text = warned(&to(after.clone()), &[]);
        assert!(text.contains("authentication from requests for 2 hosts"), "{after:?}: {text}");
        assert_eq!(warned(&to(after), &[site("*.shop")]), "");
    }

    assert!(warned(&to(Some(protected("a.shop", "anna"))), &[]).ends_with("for b.shop"));
    assert!(warned(&to(None), &[site("a.shop"), protected("b.shop", "ben")]).ends_with("b.shop"));
    assert_eq!(warned(&to(Some(protected("*.shop", "ben"))), &[]), "");

    let renamed = [change("old", Some(site("a")), None), change("new", None, Some(site("a")))];
    assert_eq!(warned(&renamed, &[]), "");
}

#[test]
fn moving_rule_to_other_port_changes_its_protection() {
    let before = protected("a", "anna");
    let after = Outline { port_names: vec!["internal".to_owned()], ..before.clone() };

    let moved = change("app", Some(before), Some(after));

    assert!(moved.tightened().is_some());
    assert!(moved.loosened().is_some());
}

#[test]
fn detects_protection_that_applies_to_no_node() {
    let mut nodes = Followers::default();
    nodes.hello(Hello { region: "fra".to_owned(), ..hello("n1") }, Moment::START);

    assert!(applies_nowhere(&only_in("iad", site("a")), &nodes).is_some());
    assert_eq!(applies_nowhere(&only_in("FRA", site("a")), &nodes), None);
    assert_eq!(applies_nowhere(&only_in("iad", rule("a")), &nodes), None);
    assert_eq!(applies_nowhere(&only_in("iad", site("a")), &Followers::default()), None);
}

fn scope(outline: Outline) -> Scope {
    Scope { hosts: outline.hosts, nodes: outline.nodes }
}

#[test]
fn removing_unused_host_from_site_does_not_warn() {
    let changes = [change("site", Some(site("a.shop b.shop")), Some(site("a.shop")))];
    let warned = |replaced: &[&str], remaining: &[&str]| {
        let scopes = |hosts: &[&str]| hosts.iter().map(|it| scope(rule(it))).collect::<Vec<_>>();
        let served = || ServedHosts::new(scopes(replaced), scopes(remaining));
        !removed_protection(&changes, std::iter::empty(), served).is_empty()
    };
    assert!(!warned(&["a.shop b.shop"], &["a.shop"]));
    for remaining in ["b.shop", "*.shop", ""] {
        assert!(warned(&["a.shop b.shop"], &["a.shop", remaining]), "{remaining:?} serves it");
    }
    // Rules in the files of nodes may serve a host that the ledger has never had a rule for.
    assert!(warned(&[], &["a.shop"]));
}

#[test]
fn detects_authentication_bypassed_by_shadowing_rule() {
    let own = protected("a", "anna");
    let mut conditional = protected("a", "ben");
    assert_eq!(unenforced_protection(&own, &conditional), None);
    conditional.protections[0].when.push(Bytes::from("/admin"));
    for taker in [rule("a"), conditional] {
        assert_eq!(unenforced_protection(&own, &taker).as_deref(), Some("authentication"));
    }
    assert_eq!(unenforced_protection(&rule("a"), &rule("a")), None);
}

#[test]
fn site_applies_to_rules_with_overlapping_hosts_and_nodes() {
    let sites = [
        ("all", rule("")),
        ("wide", rule("*.shop")),
        ("narrow", rule("*.a.shop")),
        ("exact", rule("x.a.shop y.a.shop")),
        ("far", only_in("sin", rule("x.a.shop"))),
    ];
    let index = SiteIndex::new(sites.map(|(name, site)| (id(name), scope(site))));

    let cases: [(Outline, &[&str]); 5] = [
        (only_in("fra", rule("x.a.shop y.a.shop")), &["exact", "narrow", "wide", "all"]),
        (only_in("SIN", rule("x.a.shop")), &["exact", "far", "narrow", "wide", "all"]),
        (rule("a.shop"), &["wide", "all"]),
        (rule("shop"), &["all"]),
        (rule(""), &["exact", "far", "narrow", "wide", "all"]),
    ];

    for (rule, expected) in cases {
        let rule = scope(rule);
        let found: Vec<&str> = index.sites_of(&rule).iter().map(|(id, _)| id.as_str()).collect();
        assert_eq!(found, expected, "{rule:?}");
    }
}
