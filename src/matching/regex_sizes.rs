//! Tracks the memory of all rules' compiled expressions, and checks whether another rule fits.
//!
//! The route table uses this for the active rules, and an orchestrator for the rules that it
//! accepts. Only rules with expressions are stored, and cloning copies only a pointer.

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::condition::TextCondition;
use tradewind_model::rule::{Alternative, PathMatch, Rule};

use super::expression::{self, RegexRefused};

/// The size of expressions by rule, and the limit for all of them. The size is their memory, or the
/// number of their Unicode classes.
#[derive(Clone, Debug)]
pub struct RegexSizes {
    limit: usize,
    by_rule: OrdMap<RuleId, usize>,
    // Invariant: the sum of `by_rule`.
    all: usize,
}

/// Estimates the memory of all expressions of a rule, in bytes.
///
/// # Errors
/// Fails if an expression cannot be compiled.
pub fn of_rule(rule: &Rule) -> Result<usize, RegexRefused> {
    rule.conditions().map(of_alternative).sum()
}

/// Estimates the memory of all expressions of one alternative, in bytes.
pub fn of_alternative(alternative: &Alternative) -> Result<usize, RegexRefused> {
    let bytes = |expression| match expression {
        Expression::Whole(pattern) => expression::compiled_bytes(pattern),
        Expression::Search { pattern, ignore_case } => {
            expression::compiled_search_bytes(pattern, ignore_case)
        }
    };
    expressions(alternative).into_iter().map(bytes).sum()
}

/// Counts the Unicode classes in all expressions of a rule.
pub fn unicode_classes(rule: &Rule) -> usize {
    let count = |(Expression::Whole(pattern) | Expression::Search { pattern, .. })| {
        expression::count_unicode_classes(pattern)
    };
    rule.conditions().flat_map(expressions).map(count).sum()
}

enum Expression<'r> {
    Whole(&'r str),
    Search { pattern: &'r str, ignore_case: bool },
}

fn expressions(alternative: &Alternative) -> Vec<Expression<'_>> {
    let mut found = Vec::new();
    if let Some(PathMatch::Regex(pattern)) = &alternative.path {
        found.push(Expression::Whole(pattern));
    }
    let Some(further) = &alternative.further else { return found };

    found.extend(further.host.as_deref().map(Expression::Whole));
    for text in further.headers.iter().chain(&further.query) {
        if let TextCondition::Regex(pattern) = &text.text {
            found.push(Expression::Search { pattern, ignore_case: text.ignore_case });
        }
    }
    found.extend(further.not.iter().flat_map(expressions));
    found
}

impl RegexSizes {
    /// Creates an empty tracker with a limit, such as `limits::REGEX_NODE_BYTES`.
    pub fn new(limit: usize) -> RegexSizes {
        RegexSizes { limit, by_rule: OrdMap::new(), all: 0 }
    }

    /// Changes the limit for future checks.
    pub(crate) fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Returns the size of all rules if a rule does not fit when it replaces the rule with the same
    /// id. A rule that is no larger than its previous version always fits.
    pub fn excessive_total(&self, id: &RuleId, size: usize) -> Option<usize> {
        let before = self.by_rule.get(id).copied().unwrap_or_default();
        let all = self.all - before + size;
        (all > self.limit && size > before).then_some(all)
    }

    /// Checks that the memory of a rule fits, as `excessive_total` decides.
    ///
    /// # Errors
    /// Fails with the total size that all rules would need.
    pub fn check(&self, id: &RuleId, bytes: usize) -> Result<(), RegexRefused> {
        let Some(all) = self.excessive_total(id, bytes) else { return Ok(()) };

        let reason = format!(
            "the compiled path regexes of all rules would need {} MiB, which exceeds the limit of \
             {} MiB; use prefix or exact matches where possible",
            all.div_ceil(1 << 20),
            self.limit >> 20
        );
        Err(RegexRefused { pattern: String::new(), reason, too_large: true })
    }

    /// Records the size of a rule's expressions. Pass 0 for a rule that has none or was removed.
    pub fn set(&mut self, id: &RuleId, bytes: usize) {
        let before = match bytes {
            0 => self.by_rule.remove(id),
            _ => self.by_rule.insert(id.clone(), bytes),
        };
        self.all = self.all - before.unwrap_or_default() + bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regex_memory_limit_rejects_growth_but_allows_shrinking() {
        let id = |text: &str| RuleId::parse(text).unwrap();
        let mut sizes = RegexSizes::new(100);
        sizes.set(&id("a"), 60);
        sizes.set(&id("b"), 40);
        assert!(sizes.check(&id("c"), 1).is_err_and(|refused| refused.too_large));
        assert!(sizes.check(&id("c"), 0).is_ok());
        assert!(sizes.check(&id("b"), 40).is_ok());
        assert!(sizes.check(&id("b"), 41).is_err());
        // A stored rule may exceed the limit.
        sizes.set(&id("b"), 400);
        assert!(sizes.check(&id("b"), 300).is_ok(), "it takes less than before");
        sizes.set(&id("b"), 0);
        sizes.set(&id("gone"), 0);
        assert!(sizes.check(&id("c"), 40).is_ok());
        assert!(sizes.check(&id("c"), 41).is_err());
    }
}
