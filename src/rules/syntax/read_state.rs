//! The state that is shared while the rules of one document are validated: whether the rules are
//! new, how much memory and work their expressions take, and how much work hints have taken.
//!
//! `matching::expression` measures each expression. Once a limit is exceeded, nothing more
//! is compiled, because a document within all other limits could otherwise take hours.

use std::sync::Arc;

use bytes::Bytes;
use tradewind_matching::captures;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::{
    REGEX_LEDGER_BYTES, REGEX_LEDGER_CLASSES, REGEX_RULE_BYTES, REGEX_RULE_CLASSES,
};
use tradewind_model::rule::Alternative;

use crate::syntax::problems::{InvalidValue, ProblemCode, Problems};

/// The budget for checking the hints of one document, in bytes of rules that are validated again.
/// Each guess for an ordinary rule takes 1 KiB. The limit keeps a hostile document from costing
/// more than a large valid one.
const TRIAL_BYTES_MAX: usize = 16 << 20;

/// What one Unicode class costs of that budget, because it takes about as long as an ordinary rule.
const TRIAL_BYTES_PER_CLASS: usize = 1 << 10;

/// Whether the rule with this id is stored with exactly this data.
pub type IsStored = Arc<dyn Fn(&RuleId, &Bytes) -> bool + Send + Sync>;

/// The validation mode and the budgets that all rules of a document share.
pub struct ReadState {
    pub(crate) is_stored: Option<IsStored>,
    /// The stored rules that would be refused if they were new, and why.
    pub tolerated: Vec<(RuleId, Problems)>,
    is_new: bool,
    is_in_store: bool,
    allows_hidden_secrets: bool,
    skips_compiling: bool,
    regex_classes_in_rule: usize,
    regex_classes: usize,
    regex_bytes_in_rule: usize,
    regex_bytes: usize,
    trial_bytes: usize,
}

impl ReadState {
    /// Creates the state for new rules, to which all checks apply.
    pub fn of_new_rules() -> ReadState {
        ReadState {
            is_stored: None,
            tolerated: Vec::new(),
            is_new: true,
            is_in_store: false,
            allows_hidden_secrets: false,
            skips_compiling: false,
            regex_classes_in_rule: 0,
            regex_classes: 0,
            regex_bytes_in_rule: 0,
            regex_bytes: 0,
            trial_bytes: 0,
        }
    }

    /// Creates the state for rules that are about to be stored. A rule that equals its stored
    /// version is exempt from checks that later releases added, so that an upgrade blocks no
    /// deployment.
    pub fn of_write(is_stored: IsStored) -> ReadState {
        ReadState { is_stored: Some(is_stored), ..ReadState::of_new_rules() }
    }

    /// Creates the state for a write whose rules have all been stored before, such as a recovery.
    pub fn of_stored_rules() -> ReadState {
        ReadState::of_write(Arc::new(|_, _| true))
    }

    /// Creates the state for rules that were accepted before, possibly by another release.
    ///
    /// Such a rule stays active even if parts of it can never match. Its regular expressions may
    /// take twice the usual memory, because another release may have estimated their size
    /// differently.
    pub fn of_accepted_file() -> ReadState {
        ReadState { is_new: false, ..ReadState::of_new_rules() }
    }

    /// Creates the state for an accepted rule that a node or an orchestrator stores or shows.
    /// Unlike `of_accepted_file`, it allows `…` in place of secrets, which is what read-only
    /// clients receive.
    pub(crate) fn of_accepted_rule() -> ReadState {
        ReadState { allows_hidden_secrets: true, ..ReadState::of_stored_rule() }
    }

    /// Creates the state for finding out cheaply whether a rule is stored. Its expressions are not
    /// validated, so the rule must be read again before it is used.
    pub(crate) fn of_comparison() -> ReadState {
        ReadState { skips_compiling: true, ..ReadState::of_stored_rule() }
    }

    fn of_stored_rule() -> ReadState {
        ReadState { is_in_store: true, ..ReadState::of_accepted_file() }
    }

    pub(crate) fn allows_hidden_secrets(&self) -> bool {
        self.allows_hidden_secrets
    }

    /// Runs `read` with a fresh state, to check a hint on an edited rule of `size` bytes. Returns
    /// `None` once the hints of this document have used up their budget.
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

        // Charge compiled expressions to the budget too, but at an eighth, because compiling takes
        // less time per byte than reading a rule.
        self.trial_bytes += state.regex_bytes / 8 + state.regex_classes * TRIAL_BYTES_PER_CLASS;
        Some(read)
    }

    /// Runs `read` to validate the last rule again, as if it had been accepted before. The rule's
    /// expressions are not counted twice.
    pub(crate) fn again_as_accepted<T>(
        &mut self,
        read: impl FnOnce(&mut ReadState) -> Option<T>,
    ) -> Option<T> {
        let regex_bytes = self.regex_bytes - self.regex_bytes_in_rule;
        let mut state = ReadState { regex_bytes, ..ReadState::of_stored_rule() };
        let read = read(&mut state);
        self.regex_bytes = self.regex_bytes.max(state.regex_bytes);
        read
    }

    /// Uses up the budget for hints, so that no further `trial` runs for this document.
    pub(crate) fn end_trials(&mut self) {
        self.trial_bytes = TRIAL_BYTES_MAX;
    }

    /// Resets the per-rule budgets for the next rule.
    pub(crate) fn begin_rule(&mut self) {
        self.regex_bytes_in_rule = 0;
        self.regex_classes_in_rule = 0;
    }

    /// Whether the rule is new, so that conditions which can never match are refused.
    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether the rule is known to be stored. A node's rules file is not, because a template may
    /// have produced it just now.
    pub(crate) fn is_in_store(&self) -> bool {
        self.is_in_store
    }

    /// Whether a memory limit for expressions is exceeded. `take_regex` has then already reported
    /// it.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.regex_bytes_in_rule > self.rule_limit() || self.regex_bytes > REGEX_LEDGER_BYTES
    }

    /// Whether expressions are accepted without being compiled.
    pub(crate) fn skips_compiling(&self) -> bool {
        self.skips_compiling || self.is_exceeded()
    }

    /// The names of the groups that all of these alternatives capture.
    pub(crate) fn capture_names(&self, alternatives: &[Alternative]) -> Vec<String> {
        let names = if self.skips_compiling() { captures::written_names } else { captures::names };
        captures::common_names(alternatives, names)
    }

    /// Counts the Unicode classes of a new expression against the limits of the rule and of all
    /// rules. An expression that is refused is not counted, and must not be compiled.
    pub(crate) fn take_classes(&mut self, classes: usize) -> Result<(), InvalidValue> {
        let (whose, limit) = if self.regex_classes_in_rule + classes > REGEX_RULE_CLASSES {
            ("this rule", REGEX_RULE_CLASSES)
        } else if self.regex_classes + classes > REGEX_LEDGER_CLASSES {
            ("all rules", REGEX_LEDGER_CLASSES)
        } else {
            self.regex_classes_in_rule += classes;
            self.regex_classes += classes;
            return Ok(());
        };

        let detail =
            format!("the regular expressions of {whose} contain more than {limit} Unicode classes");
        let hint = "use ASCII classes, such as [A-Za-z] instead of \\p{L}";
        Err(InvalidValue::new(detail).code(ProblemCode::TooLarge).hint(hint))
    }

    /// Counts a compiled expression against the memory limits of the rule and of all rules.
    pub(crate) fn take_regex(&mut self, bytes: usize) -> Result<(), InvalidValue> {
        self.regex_bytes_in_rule += bytes;
        self.regex_bytes += bytes;

        let (whose, limit) = if self.regex_bytes_in_rule > self.rule_limit() {
            ("this rule", self.rule_limit())
        } else if self.regex_bytes > REGEX_LEDGER_BYTES {
            ("all rules", REGEX_LEDGER_BYTES)
        } else {
            return Ok(());
        };

        let detail =
            format!("the regular expressions of {whose} exceed {} MiB once compiled", limit >> 20);
        let hint = "use `prefix` or `exact` where possible, and [A-Za-z] instead of \\p{L}";
        Err(InvalidValue::new(detail).code(ProblemCode::TooLarge).hint(hint))
    }

    fn rule_limit(&self) -> usize {
        if self.is_new { REGEX_RULE_BYTES } else { REGEX_RULE_BYTES * 2 }
    }
}
