//! Warnings about a write that leaves a host with less protection than its author may expect.
//!
//! They compare which kinds of protection apply to which requests. Whether new settings of a filter
//! let more clients in is not judged.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::host_index::HostIndex;
use super::outline::{Outline, Protection, ProtectionKind, RuleChange, host_text};
use crate::engine::followers::Followers;
use crate::engine::problems::named;
use crate::model::ids::RuleId;
use crate::model::rule::NodeSelector;

/// A warning about one rule of a write.
pub type Warning = (RuleId, String);

/// The changes that remove protection from hosts. `others` are the rules and sites before the write;
/// those without protection may be left out.
pub fn removed_protection<'a>(
    changes: &'a [RuleChange],
    others: impl Iterator<Item = (&'a RuleId, &'a Outline)>,
) -> Vec<Warning> {
    if changes.iter().all(|change| change.loosened().is_none()) {
        return Vec::new();
    }
    let written: BTreeSet<&RuleId> = changes.iter().map(|change| &change.id).collect();
    // Another rule replaces none: it may never get the requests.
    let sites = others.filter(|(id, other)| other.is_site && !written.contains(id));
    let new = changes.iter().filter_map(|change| change.after.as_ref());
    let mut remaining = HostIndex::default();
    for rule in sites.map(|(_, site)| site).chain(new).filter(|rule| rule.protects()) {
        remaining.insert_rule(rule, rule);
    }
    let warning = |change: &RuleChange| {
        let before = change.loosened()?;
        let (mut hosts, mut kinds) = (Vec::new(), Vec::new());
        for pattern in before.patterns() {
            let candidates = remaining.including(pattern);
            let is_lost =
                |one: &&Protection| !candidates.iter().any(|other| replaces(other, before, one));
            let lost: Vec<&Protection> = before.protections.iter().filter(is_lost).collect();
            if !lost.is_empty() {
                hosts.push(host_text(pattern));
                kinds.extend(lost.iter().map(|one| one.kind));
            }
        }
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        let kinds = ProtectionKind::list(kinds.into_iter());
        (!hosts.is_empty()).then(|| {
            let hosts = named(&hosts, "hosts");
            (change.id.clone(), format!("this change removes {kinds} from requests of {hosts}"))
        })
    };
    changes.iter().filter_map(warning).collect()
}

/// Why a protecting rule or site applies at no node, if so. A fleet without nodes says nothing.
pub fn applies_nowhere(rule: &Outline, followers: &Followers) -> Option<String> {
    let mut nodes = followers.iter().map(|follower| &follower.hello);
    let is_unused = rule.protects()
        && !followers.is_empty()
        && !nodes.any(|node| rule.nodes.selects(&node.region, &node.labels));
    is_unused.then(|| {
        format!(
            "its {} applies at no node, because no known node has the region and the labels in its \
             `nodes`",
            rule.kinds()
        )
    })
}

/// Whether `other` checks all requests that one protection of `before` checked, for a host of both.
fn replaces(other: &Outline, before: &Outline, protection: &Protection) -> bool {
    let is_like = |own: &Protection| {
        own.kind == protection.kind && includes_requests(&own.when, &protection.when)
    };
    let has_requests = other.is_site
        || !before.is_site && includes_requests(&other.alternatives, &before.alternatives);
    has_requests
        && includes_nodes(&other.nodes, &before.nodes)
        && other.protections.iter().any(is_like)
}

fn includes_requests(wide: &[Bytes], narrow: &[Bytes]) -> bool {
    wide.is_empty() || !narrow.is_empty() && narrow.iter().all(|one| wide.contains(one))
}

fn includes_nodes(wide: &NodeSelector, narrow: &NodeSelector) -> bool {
    if narrow.regions.is_empty() {
        return wide.selects("", &narrow.labels);
    }
    narrow.regions.iter().all(|region| wide.selects(region, &narrow.labels))
}
