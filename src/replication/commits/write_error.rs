//! The errors of a refused write, with the faults of each rule.
//!
//! The checks themselves are in `sequencer`. Invariant: `Faults` is never empty. It lists at most
//! `limits::PROBLEMS` faults, and only counts the rest.

use std::fmt;

use tradewind_model::ids::{RuleId, WriteId};
use tradewind_model::limits;

use super::fence::Fence;

/// The reason why a write was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The orchestrator refuses all writes.
    #[error("the orchestrator is not accepting writes: {0}")]
    Fenced(Fence),
    /// The write id was already used for different changes.
    #[error(
        "write id {0} was already used for different changes; a retry must send the same \
         changes, and a new write needs a new id"
    )]
    OtherWrite(WriteId),
    /// Some rules cannot be written as requested.
    #[error("{0}")]
    Faults(Faults),
    /// One of the write's marks was already added at `Write::unmarked_since` or later.
    #[error("this change has already been written")]
    Marked,
    /// The write contains no changes.
    #[error("no changes to write")]
    Empty,
    /// More rules than one commit, or the ledger, can hold.
    #[error("rule limit exceeded for the commit or the ledger")]
    TooMany,
}

/// The faults of one write, in the order of its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    first: Fault,
    others: Vec<Fault>,
    more: usize,
}

/// A reason why one rule of a write was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The index of the rule in the write.
    pub at: usize,
    /// The id of the rule.
    pub id: RuleId,
    /// What is wrong with the rule.
    pub kind: FaultKind,
}

/// What is wrong with one rule of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The rule does not have the version that the writer expected.
    Mismatch {
        /// The version that the writer expected.
        expected: u64,
        /// The rule's live version, or 0 if it has none.
        current: u64,
    },
    /// There is no such rule to retire.
    NotFound,
    /// The requested version is outside the allowed range.
    VersionRange {
        /// The requested version.
        named: u64,
        /// The lowest allowed version.
        lowest: u64,
        /// The highest allowed version.
        highest: u64,
    },
    /// The rule has reached the highest possible version.
    Exhausted,
    /// The rule occurs more than once in the write.
    Duplicate,
}

impl Faults {
    /// Collects the faults of a write. Returns `None` if `faults` is empty.
    pub(super) fn found(faults: Vec<Fault>) -> Option<Faults> {
        let all = faults.len();
        let mut faults = faults.into_iter().take(limits::PROBLEMS);
        let first = faults.next()?;
        let others: Vec<Fault> = faults.collect();
        let more = all - 1 - others.len();
        Some(Faults { first, others, more })
    }

    /// Returns the first fault.
    pub fn first(&self) -> &Fault {
        &self.first
    }

    /// Iterates over the listed faults, of which there are at most `limits::PROBLEMS`.
    pub fn iter(&self) -> impl Iterator<Item = &Fault> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Returns the number of faults, including those that are not listed.
    pub fn count(&self) -> usize {
        1 + self.others.len() + self.more
    }
}

impl FaultKind {
    /// Returns the code of the fault in API responses.
    pub fn as_str(&self) -> &'static str {
        match self {
            FaultKind::Mismatch { .. } => "version_mismatch",
            FaultKind::NotFound => "rule_not_found",
            FaultKind::VersionRange { .. } => "version_range",
            FaultKind::Exhausted => "versions_exhausted",
            FaultKind::Duplicate => "duplicate",
        }
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count() {
            1 => self.first.fmt(f),
            count => write!(f, "{count} problems; the first: {}", self.first),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = &self.id;
        match &self.kind {
            FaultKind::Mismatch { expected: 0, current } => {
                write!(f, "rule {id} already exists at v{current}")
            }
            FaultKind::Mismatch { expected, current: 0 } => {
                write!(f, "rule {id} does not exist (expected v{expected})")
            }
            FaultKind::Mismatch { expected, current } => {
                write!(f, "rule {id} is at v{current}, not at v{expected}")
            }
            FaultKind::NotFound => write!(f, "rule {id} not found"),
            FaultKind::VersionRange { named, lowest, highest } => {
                write!(
                    f,
                    "invalid version v{named} for rule {id}: must be between v{lowest} and \
                     v{highest}"
                )
            }
            FaultKind::Exhausted => write!(f, "rule {id} has reached the maximum version number"),
            FaultKind::Duplicate => write!(f, "rule {id} appears more than once in this write"),
        }
    }
}
