//! The entries in the history of a rule.

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Record;
use tradewind_model::words;

/// The commit message that marks an edit as having lost against a later edit.
///
/// The text is stored and must not change, because no `HistoryKind` identifies such an edit.
pub(super) const SUPERSEDED: &str = "replaced by a later edit at another node";

/// One entry in the history of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleHistoryEntry {
    /// The record as it was committed. For a version that lost a conflict, this is the record that
    /// it would have become.
    pub record: Record,
    /// How the version entered the history.
    pub kind: HistoryKind,
    /// The node that the version came from, as an override or in a merged ledger.
    pub node: Option<NodeId>,
    /// The commit's author and message.
    pub note: CommitNote,
}

words! {
    /// How a version entered a rule's history. The order of the variants is that of their numbers
    /// on disk.
    pub enum HistoryKind {
        /// A write created or changed the rule.
        Written = "written",
        /// A write retired the rule.
        Retired = "retired",
        /// An override was adopted from a node.
        Adopted = "adopted",
        /// The version lost against an edit on the other side of a partition, and is not active.
        Conflict = "conflict",
        /// A recovery left this version behind, by continuing from an earlier point of the history.
        Orphaned = "orphaned",
        /// A merge took the version from another history.
        Merged = "merged",
        /// The version lost against another history in a merge, and is not active.
        Archived = "archived",
    }
}

impl HistoryKind {
    /// Whether a version of this kind lost in a merge, an adoption or a recovery.
    pub fn is_discarded(self) -> bool {
        matches!(self, HistoryKind::Conflict | HistoryKind::Orphaned | HistoryKind::Archived)
    }
}

impl RuleHistoryEntry {
    /// Whether the version served requests, which means that it lost in neither a merge nor an
    /// adoption.
    pub fn was_in_force(&self) -> bool {
        !self.kind.is_discarded()
    }

    /// Whether the version lost a conflict that an operator should review.
    pub fn needs_decision(&self) -> bool {
        self.kind == HistoryKind::Conflict && self.note.message() != SUPERSEDED
    }

    /// Creates the entry for a version that an ordinary write has committed.
    pub fn committed(record: Record, note: CommitNote) -> RuleHistoryEntry {
        let retired = record.body.is_retired();
        let kind = if retired { HistoryKind::Retired } else { HistoryKind::Written };
        RuleHistoryEntry { record, kind, node: None, note }
    }
}
