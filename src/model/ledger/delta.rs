//! The changes between two points of the fleet's history, and why a ledger may refuse them.

use std::sync::Arc;

use super::head::{Branch, Position, SignedHead};
use super::record::Record;
use crate::ids::{RuleId, Version};

/// The newest version of every rule that changed, with the head that it leads to.
///
/// The same value travels from the orchestrator, between peers and to the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// What it builds on.
    pub basis: Basis,
    /// The head of the ledger that results.
    pub to: SignedHead,
    /// The branch points since the basis, oldest first; all of them with a replacement.
    pub branches: Vec<Branch>,
    /// Invariant, checked on apply: strictly rising by (revision, id), no id twice.
    pub records: Vec<Arc<Record>>,
}

/// What a delta builds on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// A ledger at this position or later, up to the delta's head.
    After(Position),
    /// Nothing: the records are the whole ledger, and what is absent is retired.
    Nothing,
}

/// What a ledger answers to somebody who stands at some position.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "made once per answer and moved once")]
pub enum Changes {
    /// The asker is where this ledger is, or beyond.
    Current,
    /// What the asker lacks.
    Delta(Delta),
}

/// Why a ledger refused a delta. None of these touches the ledger.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It leads to where the ledger is already, or before.
    #[error("leads nowhere new")]
    NotNewer,
    /// It builds on something that this ledger has not reached, or not on this history.
    #[error("does not build on this ledger's history")]
    NeedsReplace,
    /// It belongs to another fleet.
    #[error("belongs to another fleet")]
    OtherCluster,
    /// Its head or a branch point is not signed by a key that counts.
    #[error("is not signed by a trusted key")]
    BadSignature,
    /// Its records are not in order, out of range, or too many.
    #[error("is malformed")]
    Malformed,
    /// A record that should be known differs, or a version falls.
    #[error("contradicts what is known of rule {0} at {1}")]
    Contradiction(RuleId, Version),
    /// It would replace versions that are held here by lower ones: an orchestrator has to merge the
    /// two first.
    #[error("lacks versions that are held here")]
    Unmerged,
    /// The result is not what the head says. The ledger's own content may be damaged, or this is
    /// a fork, or a Replace that does not match its own head.
    #[error("does not lead to the content it promises")]
    WrongFingerprint,
}

impl Delta {
    /// Whether it brings a whole ledger.
    pub fn is_replace(&self) -> bool {
        self.basis == Basis::Nothing
    }

    /// Bytes it takes, about.
    pub fn size(&self) -> usize {
        256 + self.branches.len() * 200 + self.records.iter().map(|r| r.size()).sum::<usize>()
    }
}

impl Refusal {
    /// A stable word for metrics and reports.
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
