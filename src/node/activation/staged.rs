//! Which version of a rule in a rollout this node uses, and where its figures begin.
//!
//! The rule's data and the node's name and region decide that alone, so it is the same after a
//! restart, and whoever sent the rule. A new version that this node cannot use leaves it with the old one.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use tradewind_model::ids::Version;
use tradewind_model::reports::outcome_counts::Observed;
use tradewind_model::rule::Rule;
use tradewind_rules::wire::readable_part::ReadablePart;
use tradewind_rules::wire::rollout_proto;
use tradewind_rules::wire::rollout_proto::StagedData;

use super::worker::LocalNode;

/// A rule as this node is to use it.
pub(super) struct Chosen {
    /// None if it is not for this node.
    pub(super) rule: Option<Arc<Rule>>,
    pub(super) stage: Option<Side>,
}

/// The version of a rule in a rollout that this node uses.
#[derive(Clone, Debug)]
pub(super) struct Side {
    pub(super) uses_new: bool,
    /// Only single nodes use the new version: much depends on what each of them reports.
    pub(super) is_single: bool,
    /// Why it cannot use the new version, although it should.
    pub(super) failed: Option<String>,
}

/// A rule in a rollout, with the counters as they were when this stage began here.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub(crate) version: Version,
    pub(crate) uses_new: bool,
    pub(crate) is_single: bool,
    pub(super) failed: bool,
    /// Of the old version, before the rollout.
    pub(crate) before: Observed,
    pub(crate) from: Observed,
}

impl LocalNode {
    /// The rule in these bytes, or why it cannot be activated.
    pub(super) fn choose(&self, data: &Bytes) -> Result<Chosen, String> {
        let staged = rollout_proto::decode(data)
            .map_err(|error| format!("its rollout cannot be read here: {error}"))?;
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

    /// What can be read of the version that this node is meant to use, although it has rejected it.
    pub(super) fn readable_part(&self, data: &Bytes) -> Option<ReadablePart> {
        let data = self.meant_version(data)?;
        // The reason for the rejection may have been a panic.
        catch_unwind(AssertUnwindSafe(|| ReadablePart::read(&data))).ok().flatten()
    }

    /// The version in these bytes that this node is meant to use.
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

    /// A rule that causes a panic is rejected like any other.
    fn try_check(&self, data: &[u8]) -> Result<Option<Arc<Rule>>, String> {
        let checked = catch_unwind(AssertUnwindSafe(|| self.check(data)));
        checked.unwrap_or_else(|_| Err("decoding the rule failed inside the node".to_string()))
    }
}
