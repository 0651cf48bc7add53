//! Which protection a write takes from which hosts.
//!
//! The checks compare which kinds of protection apply to which requests, and whether unknown
//! clients are admitted. A longer list of users or addresses is not considered a loss.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, Protection, ProtectionKind, RuleChange};

use super::host_index::HostIndex;

/// Protection that a change takes from the requests of one host pattern.
pub struct Loss<'a> {
    /// The rule or site that had the protection.
    pub rule: &'a RuleId,
    /// The host pattern that loses the protection. `None` means every host.
    pub host: Option<&'a HostPattern>,
    /// The kinds of protection that are lost.
    pub kinds: Vec<ProtectionKind>,
}

/// What a filter must have in common with another in order to replace it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FilterComparison {
    /// The filters must have the same kind.
    Kinds,
    /// The filters must have the same kind and the same settings.
    Settings,
}

/// What to do about protection that `unenforced_protection` finds.
pub const UNENFORCED_REMEDY: &str = "move the access control filters to a site or to the rule that \
                                     handles the requests, or delete the rule that has these \
                                     filters";

/// Returns the protection that each host pattern loses, in the order of `changes`.
pub fn lost_protection<'a>(
    changes: &'a [RuleChange],
    others: impl Iterator<Item = (&'a RuleId, &'a Outline)>,
    compared: FilterComparison,
) -> Vec<Loss<'a>> {
    if changes.iter().all(|change| change.loosened().is_none()) {
        return Vec::new();
    }

    // Index the protection that remains after the write.
    let written: BTreeSet<&RuleId> = changes.iter().map(|change| &change.id).collect();
    // Include unchanged rules only if they are sites. An ordinary rule may never receive the
    // requests that lose their protection.
    let sites = others.filter(|(id, other)| other.is_site && !written.contains(id));
    let new = changes.iter().filter_map(|change| change.after.as_ref());
    let mut remaining = HostIndex::default();
    for rule in sites.map(|(_, site)| site).chain(new).filter(|rule| rule.protects()) {
        remaining.insert_rule(rule, rule);
    }

    // For each host of a loosened rule, find the protection that nothing replaces.
    let mut losses = Vec::new();
    for change in changes {
        let Some(before) = change.loosened() else { continue };
        // Check the rule's new ports, because a rule that moves needs its protection there.
        let ports = change
            .after
            .as_ref()
            .filter(|after| !after.is_site && !before.is_site)
            .unwrap_or(before)
            .ports();

        for host in before.patterns() {
            let mut candidates = remaining.including(host);
            candidates.retain(|other| other.ports().includes(&ports));
            let is_lost = |one: &&Protection| {
                !candidates.iter().any(|other| replaces(other, before, one, compared))
            };
            let kinds: Vec<_> =
                before.protections.iter().filter(is_lost).map(|it| it.kind).collect();
            if !kinds.is_empty() {
                losses.push(Loss { rule: &change.id, host, kinds });
            }
        }
    }
    losses
}

/// Names the kinds of protection of `rule` that are not enforced if `taker` handles all of its
/// requests.
pub fn unenforced_protection(rule: &Outline, taker: &Outline) -> Option<String> {
    let is_missing = |own: &&Protection| !taker.protections.iter().any(|other| covers(other, own));
    let kinds = ProtectionKind::list(rule.protections.iter().filter(is_missing).map(|it| it.kind));
    (!kinds.is_empty()).then_some(kinds)
}

/// Whether `other` checks all requests that `protection` of `before` checked, on a host that both
/// share.
fn replaces(
    other: &Outline,
    before: &Outline,
    protection: &Protection,
    compared: FilterComparison,
) -> bool {
    let is_like = |own: &Protection| {
        covers(own, protection)
            && (compared == FilterComparison::Kinds || own.settings == protection.settings)
    };

    let has_requests = other.is_site
        || !before.is_site && includes_requests(&other.alternatives, &before.alternatives);
    has_requests && other.nodes.includes(&before.nodes) && other.protections.iter().any(is_like)
}

/// Whether one filter can take the place of another.
fn covers(new: &Protection, old: &Protection) -> bool {
    new.kind == old.kind
        && (old.admits_strangers || !new.admits_strangers)
        && includes_requests(&new.when, &old.when)
}

fn includes_requests(wide: &[Bytes], narrow: &[Bytes]) -> bool {
    wide.is_empty() || !narrow.is_empty() && narrow.iter().all(|one| wide.contains(one))
}
