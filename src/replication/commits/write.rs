//! A write to the ledger and its response.

use std::collections::BTreeMap;

use tradewind_model::ids::{RuleId, Version, WriteId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_model::words;

/// A request to change rules atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// The id by which a retry is recognised.
    pub write_id: Option<WriteId>,
    /// The requested change of each rule.
    pub intents: Vec<Intent>,
    /// Maps the new id of each renamed rule to its previous id, so that the rule keeps its age.
    pub renamed: BTreeMap<RuleId, RuleId>,
    /// Whether to compute the response without changing anything.
    pub dry_run: bool,
    /// Whether the rules were stored before, so that limits for new rules do not apply.
    pub is_restoring: bool,
    /// The author and message of the commit.
    pub note: CommitNote,
    /// The ids of marks to add. A mark is a record that spreads like a rule, but is retired from
    /// the start.
    pub marks: Vec<RuleId>,
    /// Refuse the write if one of the marks was added at this time or later.
    pub unmarked_since: Option<WallTime>,
}

/// The requested change of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    /// The rule to change.
    pub id: RuleId,
    /// The new body of the rule.
    pub body: Body,
    /// The live version that the rule must have. 0 means that the rule must not exist.
    pub expected: Option<u64>,
    /// The version to assign, which must be at least the rule's next version.
    pub version: Option<Version>,
}

/// The response to a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteResponse {
    /// The result of each intent, in order.
    pub results: Vec<IntentResult>,
    /// The ledger's position after the write.
    pub position: Position,
}

/// The result of a write for one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntentResult {
    /// The id of the rule.
    pub id: RuleId,
    /// The rule's version after the commit.
    pub version: u64,
    /// The rule's live version before the commit, or 0 if it had none.
    pub previous: u64,
    /// How the write affected the rule.
    pub outcome: Outcome,
}

words! {
    /// How a write affected one rule.
    pub enum Outcome {
        /// The rule has a new version.
        Written = "written",
        /// The rule already had this body.
        Unchanged = "unchanged",
        /// The rule was deleted.
        Retired = "retired",
    }
}
