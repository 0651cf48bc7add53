//! Chooses between the old and the new version of a rule that is in a rollout.
//!
//! The choice depends only on the rule's data and on the node's name and region. It is therefore
//! the same after a restart, and for every source of the rule. If this node cannot use the new
//! version, it keeps the old one.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tradewind_model::ids::Version;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::readable_part::ReadablePart;
use tradewind_rules::documents::rollout_proto;
use tradewind_rules::documents::rollout_proto::StagedData;

use super::worker::LocalNode;

/// The version of a rule that this node should activate.
pub(super) struct Chosen {
    /// The decoded rule, or `None` if it does not apply to this node.
    pub(super) rule: Option<Arc<Rule>>,
    pub(super) stage: Option<Side>,
}

/// The version of a rule in a rollout that this node uses.
#[derive(Clone, Debug)]
pub(super) struct Side {
    pub(super) uses_new: bool,
    /// Whether the rollout stage selects only individual nodes. With so few nodes, the reports of
    /// each one are important.
    pub(super) is_single: bool,
    /// Why this node cannot use the new version, although the rollout selects the node.
    pub(super) failed: Option<String>,
}

/// A rule in a rollout, with its counters from when the current stage began at this node.
#[derive(Clone, Debug)]
pub(crate) struct StagedRuleState {
    pub(crate) version: Version,
    pub(crate) uses_new: bool,
    pub(crate) is_single: bool,
    pub(super) failed: bool,
    /// The traffic counters of the old version when the rollout began.
    pub(crate) before: ObservedTraffic,
    /// The rule's traffic counters when the current rollout stage began.
    pub(crate) from: ObservedTraffic,
}

impl LocalNode {
    /// Chooses and decodes the version that this node should use, or returns why the rule cannot be
    /// activated.
    pub(super) fn choose(&self, data: &Bytes) -> Result<Chosen, String> {
        let staged = rollout_proto::decode(data)
            .map_err(|error| format!("failed to decode the rule's rollout: {error}"))?;
        let Some(StagedData { old, rollout }) = staged else {
            return Ok(Chosen { rule: self.try_check(data)?, stage: None });
        };

        let mut side = Side { uses_new: false, is_single: rollout.scope.is_single(), failed: None };
        if rollout.includes(&self.id, &self.region) {
            match self.try_check(&rollout.next) {
                Ok(rule) => {
                    side.uses_new = true;
                    return Ok(Chosen { rule, stage: Some(side) });
                }
                Err(why) => side.failed = Some(why),
            }
        }

        let rule = old.map_or(Ok(None), |old| self.try_check(&old))?;
        Ok(Chosen { rule, stage: Some(side) })
    }

    /// Reads as much as possible of a rejected version that was meant for this node.
    pub(super) fn readable_part(&self, data: &Bytes) -> Option<ReadablePart> {
        let data = self.meant_version(data)?;
        // The version may have been rejected because decoding it panics.
        catch_unwind(AssertUnwindSafe(|| ReadablePart::read(&data))).ok().flatten()
    }

    /// Returns the encoded version that is meant for this node. During a rollout, that is either
    /// the old or the new version.
    pub(super) fn meant_version(&self, data: &Bytes) -> Option<Bytes> {
        match rollout_proto::decode(data) {
            Ok(None) => Some(data.clone()),
            Ok(Some(staged)) if staged.rollout.includes(&self.id, &self.region) => {
                Some(staged.rollout.next)
            }
            Ok(Some(staged)) => staged.old,
            // A node that cannot read a rollout takes no part in it.
            Err(_) => rollout_proto::old_version(data),
        }
    }

    /// Calls `check`, and turns a panic into a rejection of the rule.
    fn try_check(&self, data: &[u8]) -> Result<Option<Arc<Rule>>, String> {
        let checked = catch_unwind(AssertUnwindSafe(|| self.check(data)));
        checked.unwrap_or_else(|_| Err("internal error while decoding the rule".to_string()))
    }
}
