//! A write to the ledger and its answer.

use std::collections::BTreeMap;

use tradewind_model::ids::{RuleId, Version, WriteId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_model::words;

/// A write as somebody asked for it: all or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Write {
    /// What a repeat is known by.
    pub write_id: Option<WriteId>,
    /// One per rule.
    pub intents: Vec<Intent>,
    /// New ids of rules, with the former ones: such a rule keeps its age.
    pub renamed: BTreeMap<RuleId, RuleId>,
    /// Answer as if, and change nothing.
    pub dry_run: bool,
    /// Who asked for it, and why.
    pub note: CommitNote,
    /// Records to add that are no rules: they are retired from the start, and spread like rules.
    pub marks: Vec<RuleId>,
    /// Refuse the write if one of the marks was added at this time or later.
    pub unmarked_since: Option<WallTime>,
}

/// What should become of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Intent {
    /// Which rule.
    pub id: RuleId,
    /// What it should say.
    pub body: Body,
    /// Only if this is its live version; 0 means that it must not exist.
    pub expected: Option<u64>,
    /// A version at or above the next one.
    pub version: Option<Version>,
}

/// The answer to a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// One per intent, in order.
    pub results: Vec<IntentResult>,
    /// Where the ledger stood after it.
    pub position: Position,
}

/// What became of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntentResult {
    /// Which rule.
    pub id: RuleId,
    /// Its version after the commit.
    pub version: u64,
    /// Its live version before; 0 when there was none.
    pub previous: u64,
    /// What happened.
    pub outcome: Outcome,
}

words! {
    /// What happened to one rule.
    pub enum Outcome {
        /// It has a new version.
        Written = "written",
        /// It said so already.
        Unchanged = "unchanged",
        /// It is gone.
        Retired = "retired",
    }
}
