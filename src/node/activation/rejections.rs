//! Tells the route table which requests it has to refuse because of rejected rules.
//!
//! Requests are refused in two cases:
//!
//! - The rejected version would protect them.
//! - The rule is *exposed*: a change to another rule has removed protection from its hosts. The
//!   protection was only meant to go once the rejected version became active.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::rule_set::{RuleSet, Serving};
use tradewind_model::lock::Locked;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::outline::{Outline, RuleChange};
use tradewind_proxy::routes::protection::RejectedVersion;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_replication::protection::loss::{FilterComparison, lost_protection};
use tradewind_rules::documents::version::RuleVersion;

use super::worker::{ActivationWorker, refused_hosts};

/// The previous state of each rule that an activation changes.
pub(super) struct PreviousStates(BTreeMap<RuleId, PreviousState>);

struct PreviousState {
    active: Option<Bytes>,
    rejected: Option<Version>,
}

impl PreviousStates {
    pub(super) fn ids(&self) -> impl Iterator<Item = &RuleId> {
        self.0.keys()
    }
}

impl ActivationWorker {
    /// Captures the state of the rules that are about to be activated.
    pub(super) fn capture_states(&self, ids: &BTreeSet<RuleId>) -> PreviousStates {
        let states = self.states.locked();
        let earlier = |id: &RuleId| PreviousState {
            active: self.active.get(id).map(|serving| serving.data.clone()),
            rejected: states.rejected.get(id).map(|rejected| rejected.version),
        };
        PreviousStates(ids.iter().map(|id| (id.clone(), earlier(id))).collect())
    }

    /// Marks the requests that are refused because of rejected rules, and publishes the route
    /// table.
    pub(super) fn publish(&mut self, set: &RuleSet, before: &PreviousStates) {
        // Update the set of exposed rules, which are rejected and have lost protection.
        let rejected = self.rejected_versions(set);
        self.exposed.retain(|id| rejected.contains_key(id));
        let exposed = self.newly_exposed(&rejected, before);
        self.exposed.extend(exposed.iter().cloned());

        // Set or clear the rejection mark of each changed or newly exposed rule.
        let mut routes = self.routes.locked();
        let unchanged = exposed.iter().filter(|id| !before.0.contains_key(*id));
        for id in before.0.keys().chain(unchanged) {
            let Some(serving) = rejected.get(id) else {
                routes.clear_rejected(id);
                continue;
            };
            // Skip a rejected overlay (a rule for this node alone). It is removed at once, so it
            // has no effect on requests.
            if serving.overlay {
                continue;
            }

            let is_exposed = self.exposed.contains(id);
            if is_exposed {
                // Delete the stored old version. A restart forgets that the rule is exposed, and
                // would activate that version without protection.
                self.fallback.remove(id);
                self.disk.fallback(id.clone(), None);
            }

            // Block no requests if the writer has no right to the rule's hosts.
            let data = refused_hosts(set, serving).is_none().then_some(&serving.data);
            // Block no requests for a pool either. Other rules without hosts match every host, but
            // a pool matches none.
            let data = data.filter(|data| !RuleVersion::oldest(data).is_pool);
            match data.and_then(|data| self.node.readable_part(data)) {
                Some(readable) => {
                    let is_here = readable.rule.nodes.selects(&self.node.region, &self.node.labels);
                    let readable = is_here.then_some(readable);
                    let created = serving.created;
                    routes.set_rejected(id, RejectedVersion { readable, created, is_exposed });
                }
                None => routes.clear_rejected(id),
            }
        }

        routes.publish();
    }

    fn rejected_versions(&self, set: &RuleSet) -> BTreeMap<RuleId, Serving> {
        let states = self.states.locked();
        states.rejected.keys().filter_map(|id| Some((id.clone(), set.serving(id)?))).collect()
    }

    /// Returns the rejected rules whose hosts have lost protection in this activation.
    ///
    /// Normally only a removed filter is a loss. If this same activation rejected the version, a
    /// filter with changed settings is a loss too, because the new settings may have been meant for
    /// that version.
    fn newly_exposed(
        &self,
        rejected: &BTreeMap<RuleId, Serving>,
        before: &PreviousStates,
    ) -> Vec<RuleId> {
        if rejected.is_empty() {
            return Vec::new();
        }
        let changes = self.changes_of_protection(before);
        if changes.iter().all(|change| change.loosened().is_none()) {
            return Vec::new();
        }

        // Index the hosts that have lost protection: once by removed filters, and once by changed
        // settings as well.
        let [removed, changed] =
            [FilterComparison::Kinds, FilterComparison::Settings].map(|compared| {
                let mut hosts = HostIndex::default();
                for loss in lost_protection(&changes, std::iter::empty(), compared) {
                    hosts.insert(loss.host, loss.rule);
                }
                hosts
            });

        // Select the rejected rules that share a host with another rule that has lost protection.
        let is_exposed = |serving: &&Serving| {
            let earlier = before.0.get(&serving.id);
            let is_new = earlier.is_some_and(|earlier| earlier.rejected != serving.version);
            let lost = if is_new { &changed } else { &removed };

            let active = self.active.get(&serving.id).map(|active| &active.data);
            let versions = [Some(&serving.data), active].into_iter().flatten();
            let mut rules = versions.filter_map(|data| self.outline(data)).filter(|it| !it.is_site);
            let is_other = |loser: &&RuleId| **loser != serving.id;
            !serving.overlay && rules.any(|rule| lost.overlapping_rule(&rule).iter().any(is_other))
        };

        rejected.values().filter(is_exposed).map(|serving| serving.id.clone()).collect()
    }

    /// Returns the old and the new hosts and protection of each rule whose active version has
    /// changed.
    fn changes_of_protection(&self, before: &PreviousStates) -> Vec<RuleChange> {
        let change = |(id, earlier): (&RuleId, &PreviousState)| {
            let versions = [earlier.active.as_ref(), self.active.get(id).map(|now| &now.data)];
            if versions[0] == versions[1] {
                return None;
            }

            let [before, after] = versions.map(|data| self.outline(data?));
            Some(RuleChange { id: id.clone(), before, after })
        };

        before.0.iter().filter_map(change).collect()
    }

    fn outline(&self, data: &Bytes) -> Option<Outline> {
        let outline = RuleVersion::oldest(&self.node.meant_version(data)?).outline()?;
        // Only the protection at this node matters, so the node selector is ignored.
        Some(Outline { nodes: NodeSelector::default(), ..outline })
    }
}
