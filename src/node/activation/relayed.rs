//! Finds the rule versions that a relay serves for other nodes, but does not use itself.
//!
//! These versions are:
//!
//! - both versions of a rollout;
//! - a rule whose `nodes` field excludes the relay;
//! - a version that the relay has rejected, or that an overlay hides.
//!
//! A node that is not a relay skips this step.

use std::panic::catch_unwind;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::rule_set::{RuleSet, Serving};
use tradewind_model::lock::Locked;
use tradewind_model::rule::{Action, Rule, Target};
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::rollout_proto;

use super::worker::{ActivationWorker, LocalNode, refused_hosts};

impl ActivationWorker {
    /// Updates what this node serves as a relay, after these rules were activated.
    pub(super) fn update_relayed<'a>(&self, set: &RuleSet, ids: impl Iterator<Item = &'a RuleId>) {
        if self.routes.locked().relay_routes().is_none() {
            return;
        }

        for id in ids {
            let serving = set.serving(id);
            let versions = serving.iter().flat_map(|serving| self.other_versions(set, serving));
            let rules: Vec<Rule> = versions.filter_map(|data| self.node.relayed(&data)).collect();
            let version = serving.and_then(|serving| serving.version);
            self.routes.locked().set_other_versions(id, version, &rules);
        }
    }

    /// Returns the versions of a rule that other nodes may use. The list is empty if they can only
    /// use the version that is active here.
    fn other_versions(&self, set: &RuleSet, serving: &Serving) -> Vec<Bytes> {
        let fleets = if serving.overlay {
            let data = set.effective(&serving.id).and_then(|it| it.body.data().cloned());
            let Some(data) = data else { return Vec::new() };
            Serving { data, overlay: false, ..serving.clone() }
        } else {
            serving.clone()
        };

        let versions = rollout_proto::versions(&fleets.data);
        let is_only = versions.len() == 1 && self.active.get(&fleets.id) == Some(&fleets);
        // No node uses a rule whose writer has no right to its hosts.
        if is_only || refused_hosts(set, &fleets).is_some() { Vec::new() } else { versions }
    }
}

impl LocalNode {
    /// Decodes a rule version and keeps only the targets that this node may serve as a relay.
    /// Returns `None` if no target remains and the rule uses no pool.
    fn relayed(&self, data: &[u8]) -> Option<Rule> {
        // The version may have been rejected because decoding it panics.
        let mut rule = catch_unwind(|| decode_rule_data(data).ok()).ok()??;
        let Action::Forward(targets) = &mut rule.action else { return None };

        targets.retain(|target| target.is_relayed_by(&self.region));
        targets.retain(|Target { address, .. }| {
            let is_allowed = self.refused_address(address).is_none();
            if !is_allowed {
                tracing::warn!(
                    url = %address,
                    "refusing to relay: target address not allowed on this node; loopback \
                     addresses require --allow-target"
                );
            }
            is_allowed
        });

        (!targets.is_empty() || rule.pools.is_some()).then_some(rule)
    }
}
