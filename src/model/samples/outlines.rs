//! Sample outlines, for the tests of protection.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::ids::RuleId;
use crate::rule::outline::{Outline, Protection, ProtectionKind, RuleChange};
use crate::rule::{HostPattern, NodeSelector};

/// A valid rule id.
pub fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

/// A rule for the hosts in this text, which spaces separate.
pub fn rule(hosts: &str) -> Outline {
    let pattern = |host: &str| match host.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(host.to_owned()),
    };
    Outline { hosts: hosts.split_whitespace().map(pattern).collect(), ..Outline::default() }
}

/// A rule that only these users may reach.
pub fn protected(hosts: &str, users: &'static str) -> Outline {
    let (kind, settings) = (ProtectionKind::Authentication, Bytes::from(users));
    let protections =
        vec![Protection { kind, when: Vec::new(), settings, admits_strangers: false }];
    Outline { protections, ..rule(hosts) }
}

/// A site that requires authentication.
pub fn site(hosts: &str) -> Outline {
    Outline { is_site: true, ..protected(hosts, "anna") }
}

/// Limits an outline to the nodes of one region.
pub fn only_in(region: &str, outline: Outline) -> Outline {
    let nodes = NodeSelector { regions: vec![region.to_owned()], labels: BTreeMap::new() };
    Outline { nodes, ..outline }
}

/// A write of the rule with this id.
pub fn change(name: &str, before: Option<Outline>, after: Option<Outline>) -> RuleChange {
    RuleChange { id: id(name), before, after }
}
