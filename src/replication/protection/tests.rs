//! Claims about the order of changes and the scope of sites.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_model::rule::outline::Outline;
use tradewind_model::samples::outlines::{change, id, only_in, protected, rule, site};

use super::host_index::HostIndex;
use super::loss::unenforced_protection;
use super::order::prerequisites;
use super::scope::{Scope, SiteIndex};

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
fn moving_rule_to_other_port_changes_its_protection() {
    let before = protected("a", "anna");
    let after = Outline { port_names: vec!["internal".to_owned()], ..before.clone() };

    let moved = change("app", Some(before), Some(after));

    assert!(moved.tightened().is_some());
    assert!(moved.loosened().is_some());
}

fn scope(outline: Outline) -> Scope {
    Scope { hosts: outline.hosts, nodes: outline.nodes }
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
