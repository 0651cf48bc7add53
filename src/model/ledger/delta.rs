//! The changes between two points of the fleet's history, and why a ledger may refuse them.

use std::sync::Arc;

use super::head::{Branch, Position, SignedHead};
use super::record::Record;
use crate::ids::{RuleId, Version};

/// The newest version of every rule that changed, with the head of the resulting ledger.
///
/// The orchestrator's stream, pulls between peers and the disk all use this type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The state that a ledger must have reached to apply this delta.
    pub basis: Basis,
    /// The head of the resulting ledger.
    pub to: SignedHead,
    /// The points at which new epochs began since `basis`, oldest first. A delta with the whole
    /// ledger has all of them.
    pub branches: Vec<Branch>,
    /// The changed records, sorted by revision and id, with each id at most once. `Ledger::apply`
    /// checks this.
    pub records: Vec<Arc<Record>>,
}

/// The state that a ledger must have reached to apply a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// A ledger at this position or later, up to the delta's head.
    After(Position),
    /// The delta is a replacement. Its records are the whole ledger, and any absent rule is
    /// deleted.
    Nothing,
}

/// The result of `Ledger::changes_since`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "made once per answer and moved once")]
pub enum Changes {
    /// The requester is at this ledger's position or beyond it.
    Current,
    /// The changes that the requester lacks.
    Delta(Delta),
}

/// Why a ledger refused a delta. The ledger is unchanged in every case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The delta's head is not ahead of the ledger.
    #[error("is not newer than the local ledger")]
    NotNewer,
    /// The delta builds on a position that the ledger has not reached, or on another history.
    #[error("is not based on the local ledger's history")]
    NeedsReplace,
    /// The delta belongs to another fleet.
    #[error("belongs to another fleet")]
    OtherCluster,
    /// The head or a branch point is not signed by a trusted key.
    #[error("is not signed by a trusted key")]
    BadSignature,
    /// The records are unsorted, out of range, or too many.
    #[error("is malformed")]
    Malformed,
    /// A record differs from the ledger's copy, or does not raise the rule's version.
    #[error("conflicts with the local copy of rule {0} at version {1}")]
    Contradiction(RuleId, Version),
    /// The delta would lower versions that the ledger holds. An orchestrator has to merge the two
    /// histories first.
    #[error("is missing rule versions that exist locally")]
    Unmerged,
    /// The result does not match the signed fingerprint. Either the local ledger is corrupt, the
    /// history has forked, or a replacement does not match its own head.
    #[error("does not match its signed fingerprint")]
    WrongFingerprint,
}

impl Delta {
    /// Whether the delta is a replacement, which contains a whole ledger.
    pub fn is_replace(&self) -> bool {
        self.basis == Basis::Nothing
    }

    /// The approximate size of the delta in bytes.
    pub fn size(&self) -> usize {
        256 + self.branches.len() * 200 + self.records.iter().map(|r| r.size()).sum::<usize>()
    }
}

impl Refusal {
    /// A stable label for metrics and reports.
    pub fn reason(&self) -> &'static str {
        match self {
            Refusal::NotNewer => "not_newer",
            Refusal::NeedsReplace => "needs_replace",
            Refusal::OtherCluster => "other_cluster",
            Refusal::BadSignature => "bad_signature",
            Refusal::Malformed => "malformed",
            Refusal::Contradiction(..) => "contradiction",
            Refusal::Unmerged => "unmerged",
            Refusal::WrongFingerprint => "wrong_fingerprint",
        }
    }
}
