//! Checks that a limited token may write rules for the hosts that they name.
//!
//! That right depends on the rules of other teams. The driver therefore checks it when it decides
//! the write, against all writes that it has accepted before.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_control::port::host_permissions::{RuleChange, refuse_changes, refuse_hosts};
use tradewind_identity::name::Identity;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::protocol::follow::{Settled, SettledOutcome};
use tradewind_model::rule::HostPattern;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::named_hosts::NamedHosts;

use crate::rules_by_host::{RuleCategory, RulesByHost};

/// The changes that the holder of a limited token wants to make.
pub(crate) struct HostClaim {
    pub(crate) identity: Identity,
    pub(crate) changes: Vec<RuleChange>,
}

impl HostClaim {
    /// Returns the reason for refusing the changes, given the existing rules, or `None` if they are
    /// allowed.
    pub(crate) fn refusal(&self, rules: &RulesByHost) -> Option<String> {
        refuse_changes(&self.identity, &self.changes, self.relevant_rules(rules))
    }

    /// The existing rules that the check needs: the changed rules, the rules that they use, and rules
    /// that name the same hosts.
    fn relevant_rules(&self, rules: &RulesByHost) -> impl Iterator<Item = (RuleId, Bytes)> {
        let mut ids = BTreeSet::new();
        if !self.identity.has_all_hosts() {
            let mut hosts = BTreeSet::new();
            for written in self.written() {
                ids.extend(written.used.iter().filter_map(|(_, id)| RuleId::parse(id)));
                if written.internal_from.is_none() {
                    hosts.extend(written.patterns);
                }
            }
            ids.extend(self.changes.iter().map(|(id, _)| id.clone()));
            ids.extend(claimants(&self.identity, &hosts, rules));
        }
        with_data(ids, rules)
    }

    fn written(&self) -> impl Iterator<Item = NamedHosts> {
        self.changes.iter().filter_map(|(_, data)| data.as_ref()).map(NamedHosts::of_newest)
    }
}

/// Returns why a token may not change the certificates for these names, or `None` if it may.
pub(crate) fn refuse_certificates(
    identity: &Identity,
    names: &[HostPattern],
    rules: &RulesByHost,
) -> Option<String> {
    let relevant = with_data(claimants(identity, names, rules), rules);
    refuse_hosts(identity, names, "manage certificates", relevant)
}

/// Checks that the writers of overrides have the right to their hosts. Returns the allowed
/// overrides, and a refusal for each of the rest.
///
/// If two teams took the same free host at different nodes, the earlier write wins.
pub(crate) fn check_overrides(
    offered: &[Override],
    rules: &RulesByHost,
) -> (Vec<Override>, Vec<Settled>) {
    let mut by_age: Vec<(usize, &Override)> = offered.iter().enumerate().collect();
    by_age.sort_by_key(|(_, one)| one.written);

    // Check the overrides, oldest first. `taken` has the hosts of those accepted so far.
    let mut taken: HostIndex<(RuleId, Bytes)> = HostIndex::default();
    let mut refused = BTreeMap::new();
    for (position, one) in by_age {
        // Only writers that are limited to certain hosts need a check.
        let writer = one.writer.as_ref().map(|writer| Identity::from(&writer.certificate));
        let Some(identity) = writer.filter(|it| !it.has_all_hosts()) else { continue };
        let claim =
            HostClaim { identity, changes: vec![(one.id.clone(), one.body.data().cloned())] };
        let hosts: Vec<HostPattern> = claim.written().flat_map(|it| it.patterns).collect();

        // Check against the existing rules, and against the earlier overrides of other teams.
        let earlier = hosts.iter().flat_map(|host| taken.overlapping(Some(host)));
        let of_others = earlier.filter(|(id, _)| !claim.identity.may_write(id.as_str()));
        let relevant = claim.relevant_rules(rules).chain(of_others);
        if let Some(why) = refuse_changes(&claim.identity, &claim.changes, relevant) {
            refused.insert(
                position,
                Settled { mark: one.mark(), outcome: SettledOutcome::Refused, why },
            );
        } else if let Some(data) = one.body.data()
            && one.void_beside(Some(rules.ledger())).is_none()
        {
            for host in &hosts {
                taken.insert(Some(host), (one.id.clone(), data.clone()));
            }
        }
    }

    // Return both lists in the original order.
    let allowed =
        offered.iter().enumerate().filter(|(position, _)| !refused.contains_key(position));
    (allowed.map(|(_, one)| one.clone()).collect(), refused.into_values().collect())
}

/// Returns the rules that must be examined to decide whether a token may take these hosts, or
/// whether another team has them.
fn claimants<'a>(
    identity: &Identity,
    hosts: impl IntoIterator<Item = &'a HostPattern>,
    rules: &RulesByHost,
) -> BTreeSet<RuleId> {
    let mut ids = BTreeSet::new();
    if !identity.has_unclaimed_hosts() {
        return ids;
    }

    for host in hosts.into_iter().filter(|host| !identity.lists_host(host)) {
        // Take all rules of other teams, but only one of the token's own for each host pattern. One
        // is enough to show that the token holds the pattern.
        let mut last_own_key = None;
        for (key, id) in rules.naming(RuleCategory::All, Some(host)) {
            if !identity.may_write(id.as_str()) {
                ids.insert(id.clone());
            } else if last_own_key != Some(key) {
                last_own_key = Some(key);
                ids.insert(id.clone());
            }
        }
    }

    let with_expressions = rules.with_pattern(RuleCategory::Expressions, None);
    ids.extend(with_expressions.filter(|id| !identity.may_write(id.as_str())).cloned());
    ids
}

fn with_data(ids: BTreeSet<RuleId>, rules: &RulesByHost) -> impl Iterator<Item = (RuleId, Bytes)> {
    ids.into_iter().filter_map(|id| {
        let (_, data) = rules.rule(&id)?;
        Some((id, data.clone()))
    })
}
