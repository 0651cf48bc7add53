//! Claims about the warnings for writes that reduce protection.

use bytes::Bytes;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::samples::hello;
use tradewind_model::samples::outlines::{change, id, only_in, protected, rule, site};
use tradewind_replication::protection::scope::Scope;

use super::*;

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
fn detects_protection_that_applies_to_no_node() {
    let mut nodes = Followers::default();
    nodes.hello(Hello { region: "fra".to_owned(), ..hello("n1") }, Moment::START);

    assert!(applies_nowhere(&only_in("iad", site("a")), &nodes).is_some());
    assert_eq!(applies_nowhere(&only_in("FRA", site("a")), &nodes), None);
    assert_eq!(applies_nowhere(&only_in("iad", rule("a")), &nodes), None);
    assert_eq!(applies_nowhere(&only_in("iad", site("a")), &Followers::default()), None);
}

#[test]
fn removing_unused_host_from_site_does_not_warn() {
    let changes = [change("site", Some(site("a.shop b.shop")), Some(site("a.shop")))];
    let warned = |replaced: &[&str], remaining: &[&str]| {
        let scope = |hosts: &&str| Scope { hosts: rule(hosts).hosts, nodes: Default::default() };
        let scopes = |hosts: &[&str]| hosts.iter().map(scope).collect::<Vec<_>>();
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
