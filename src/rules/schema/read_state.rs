//! What the reader keeps from one rule of a document to the next: whether the rules are new, how
//! much memory their path expressions take once compiled, and how much work hints have taken.
//!
//! Only counts; `routing::matching::expression` says what an expression takes. Once a limit is exceeded,
//! nothing more is compiled: a document within every other limit could otherwise take hours.

use std::sync::Arc;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::{REGEX_LEDGER_BYTES, REGEX_RULE_BYTES};

use crate::schema::empty_list::EmptyList;
use crate::schema::problems::{Flaw, ProblemCode, Problems};

/// How many bytes of rules are read again to check the hints of one document. An ordinary rule
/// takes 1 KiB for each guess; the limit keeps a hostile document from costing more than a large
/// valid one.
const TRIAL_BYTES_MAX: usize = 16 << 20;

/// Whether the rule with this id is stored with exactly this data.
pub type IsStored = Arc<dyn Fn(&RuleId, &Bytes) -> bool + Send + Sync>;

/// Kept from one rule of a document to the next.
pub struct ReadState {
    pub(crate) is_stored: Option<IsStored>,
    /// The stored rules that would be refused if they were new, and why.
    pub tolerated: Vec<(RuleId, Problems)>,
    /// The empty lists in the rules that were read, which their canonical data does not show.
    pub empty_lists: Vec<EmptyList>,
    is_new: bool,
    allows_hidden_passwords: bool,
    regex_bytes_in_rule: usize,
    regex_bytes: usize,
    trial_bytes: usize,
}

impl ReadState {
    /// For new rules.
    pub fn of_new_rules() -> ReadState {
        ReadState {
            is_stored: None,
            tolerated: Vec::new(),
            empty_lists: Vec::new(),
            is_new: true,
            allows_hidden_passwords: false,
            regex_bytes_in_rule: 0,
            regex_bytes: 0,
            trial_bytes: 0,
        }
    }

    /// For the rules of a write. The checks that a later release has added do not refuse a rule that
    /// equals the stored one, so that an upgrade blocks no deployment.
    pub fn of_write(is_stored: IsStored) -> ReadState {
        ReadState { is_stored: Some(is_stored), ..ReadState::of_new_rules() }
    }

    /// For a rule that was accepted before, maybe by another release. It stays in force although
    /// parts of it can never match, and may take twice the memory: estimates may differ a little.
    pub fn of_accepted_file() -> ReadState {
        ReadState { is_new: false, ..ReadState::of_new_rules() }
    }

    /// The same for a rule as a node or an orchestrator has it or shows it. A reader gets `…` in place
    /// of its password hashes.
    pub(crate) fn of_accepted_rule() -> ReadState {
        ReadState { allows_hidden_passwords: true, ..ReadState::of_accepted_file() }
    }

    /// Whether `…` may stand in place of a password hash.
    pub(crate) fn allows_hidden_passwords(&self) -> bool {
        self.allows_hidden_passwords
    }

    /// Runs `read` with a state of its own, for a changed copy of a rule that takes `size` bytes.
    /// Returns nothing once the hints of this document have taken too much work.
    pub(crate) fn trial<T>(
        &mut self,
        size: usize,
        read: impl FnOnce(&mut ReadState) -> T,
    ) -> Option<T> {
        self.trial_bytes = self.trial_bytes.saturating_add(size);
        if self.trial_bytes > TRIAL_BYTES_MAX {
            return None;
        }
        let mut state = ReadState { is_new: self.is_new, ..ReadState::of_new_rules() };
        let read = read(&mut state);
        // A byte of a compiled expression takes less time than a byte of a rule.
        self.trial_bytes += state.regex_bytes / 8;
        Some(read)
    }

    /// Runs `read` for the last rule once more, as for one that was accepted before. Its expressions
    /// count once.
    pub(crate) fn again_as_accepted<T>(
        &mut self,
        read: impl FnOnce(&mut ReadState) -> Option<T>,
    ) -> Option<T> {
        let regex_bytes = self.regex_bytes - self.regex_bytes_in_rule;
        let mut state = ReadState { regex_bytes, ..ReadState::of_accepted_file() };
        let read = read(&mut state);
        self.regex_bytes = self.regex_bytes.max(state.regex_bytes);
        read
    }

    /// No further trial is run for this document.
    pub(crate) fn end_trials(&mut self) {
        self.trial_bytes = TRIAL_BYTES_MAX;
    }

    /// What follows belongs to another rule.
    pub(crate) fn begin_rule(&mut self) {
        self.regex_bytes_in_rule = 0;
    }

    /// Whether the rule is new: then what can never match is a fault.
    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether a limit is exceeded, which `take_regex` has reported.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.regex_bytes_in_rule > self.rule_limit() || self.regex_bytes > REGEX_LEDGER_BYTES
    }

    /// Counts an expression of this many bytes.
    pub(crate) fn take_regex(&mut self, bytes: usize) -> Result<(), Flaw> {
        self.regex_bytes_in_rule += bytes;
        self.regex_bytes += bytes;
        let (whose, limit) = if self.regex_bytes_in_rule > self.rule_limit() {
            ("this rule", self.rule_limit())
        } else if self.regex_bytes > REGEX_LEDGER_BYTES {
            ("all rules", REGEX_LEDGER_BYTES)
        } else {
            return Ok(());
        };
        let detail = format!(
            "up to here, the expressions of {whose} take more than {} MiB once compiled",
            limit >> 20
        );
        let hint = "use prefix or exact where they do, and [A-Za-z] instead of \\p{L}";
        Err(Flaw::new(detail).code(ProblemCode::TooLarge).hint(hint))
    }

    fn rule_limit(&self) -> usize {
        if self.is_new { REGEX_RULE_BYTES } else { REGEX_RULE_BYTES * 2 }
    }
}
