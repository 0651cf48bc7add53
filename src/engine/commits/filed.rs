//! One line in the history of a rule, and how it came there.

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Record;
use tradewind_model::words;

/// One line in the history of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filed {
    /// The version, as it was or would have been.
    pub record: Record,
    /// How it came there.
    pub kind: FiledKind,
    /// The node that wrote it as an override.
    pub node: Option<NodeId>,
    /// Who made the commit, and why.
    pub note: CommitNote,
}

words! {
    /// How a version came into a rule's history; in the order of their numbers on disk.
    pub enum FiledKind {
        /// By a write.
        Written = "written",
        /// By a write that retired the rule.
        Retired = "retired",
        /// An override that a node wrote.
        Adopted = "adopted",
        /// It lost against an edit on the other side of a partition: not in force.
        Conflict = "conflict",
        /// It lay beyond the point that a recovery went on from.
        Orphaned = "orphaned",
        /// From another history, by a merge.
        Merged = "merged",
        /// It lost against another history in a merge: not in force.
        Archived = "archived",
    }
}

impl Filed {
    /// Whether requests were answered by it: neither a merge nor an adoption decided against it.
    pub fn was_in_force(&self) -> bool {
        !matches!(self.kind, FiledKind::Conflict | FiledKind::Orphaned | FiledKind::Archived)
    }

    /// Whether it lost a conflict that a person should look at.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn needs_decision(&self) -> bool {
        self.kind == FiledKind::Conflict && self.note.message() != SUPERSEDED
    }

    /// A version that a write made.
    pub fn committed(record: Record, note: CommitNote) -> Filed {
        let retired = record.body.is_retired();
        let kind = if retired { FiledKind::Retired } else { FiledKind::Written };
        Filed { record, kind, node: None, note }
    }
}

/// The message of an edit that lost against a later one. It is stored, and must not change: earlier
/// releases could not read a further `FiledKind`.
pub(super) const SUPERSEDED: &str = "replaced by a later edit at another node";
