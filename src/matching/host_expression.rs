//! Whether the `hostRegex` of a rule matches one of the hosts of a pattern such as `*.shop.example`.
//!
//! The check walks the expression's automaton, so the result is exact. Invariant: if the automaton
//! is too large, a match is assumed. That is the safe side, because the host then stays reserved
//! for the rule with the expression.

use std::collections::BTreeSet;

use regex_automata::Anchored;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::util::start;
use tradewind_model::rule::HostPattern;

use crate::expression;

/// Whether the expression fully matches any host that one of the patterns covers.
pub fn matches_any(expression: &str, patterns: &[HostPattern]) -> bool {
    let Some(mut automaton) = Automaton::new(expression) else { return true };
    patterns.iter().any(|pattern| automaton.matches(pattern).unwrap_or(true))
}

/// An expression as a lazy DFA. Its methods return `None` once its cache is full.
struct Automaton {
    dfa: DFA,
    cache: Cache,
    start: LazyStateID,
    /// The states reachable by any text that `*` matches; empty until a wildcard needs them.
    after_wildcard: BTreeSet<LazyStateID>,
}

impl Automaton {
    fn new(expression: &str) -> Option<Automaton> {
        let nfa = expression::automaton(expression)?;
        // Fail when the cache is full. Clearing it would invalidate the state ids that `Automaton`
        // keeps.
        let config = DFA::config().minimum_cache_clear_count(Some(0)).unicode_word_boundary(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).ok()?;

        let mut cache = dfa.create_cache();
        let anchored = start::Config::new().anchored(Anchored::Yes);
        let start = dfa.start_state(&mut cache, &anchored).ok()?;
        Some(Automaton { dfa, cache, start, after_wildcard: BTreeSet::new() })
    }

    fn matches(&mut self, pattern: &HostPattern) -> Option<bool> {
        let (states, rest) = match pattern {
            HostPattern::Exact(host) => (BTreeSet::from([self.start]), host.clone()),
            HostPattern::Suffix(suffix) => (self.after_wildcard()?, format!(".{suffix}")),
        };

        for mut state in states {
            for byte in rest.bytes() {
                state = self.next(state, byte)?;
            }
            if self.dfa.next_eoi_state(&mut self.cache, state).ok()?.is_match() {
                return Some(true);
            }
        }
        Some(false)
    }

    fn after_wildcard(&mut self) -> Option<BTreeSet<LazyStateID>> {
        if self.after_wildcard.is_empty() {
            let mut reached = BTreeSet::new();
            let mut open = vec![self.start];
            while let Some(state) = open.pop() {
                for byte in HOST_CHARACTERS {
                    let next = self.next(state, *byte)?;
                    if reached.insert(next) {
                        open.push(next);
                    }
                }
            }
            self.after_wildcard = reached;
        }

        Some(self.after_wildcard.clone())
    }

    fn next(&mut self, state: LazyStateID, byte: u8) -> Option<LazyStateID> {
        self.dfa.next_state(&mut self.cache, state, byte).ok().filter(|next| !next.is_quit())
    }
}

/// The characters that a lower-case host name may contain.
const HOST_CHARACTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789-_.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_overlap_between_host_regex_and_host_pattern() {
        for (expression, pattern, expected) in [
            ("bank[.]example", "bank.example", true),
            ("bank[.]example", "bank.example.org", false),
            ("bank[.]example", "mybank.example", false),
            ("bank|bank[.]example", "bank.example", true),
            ("(?i)BANK[.]example", "bank.example", true),
            ("bank[.]example", "*.example", true),
            ("bank[.]example", "*.bank.example", false),
            (r"(?<tenant>\w+)\.bank\.example", "*.bank.example", true),
            (r"(?<tenant>\w+)\.bank\.example", "*.example", true),
            (r"(?<tenant>\w+)\.bank\.example", "*.eu.bank.example", false),
            (r"(?<tenant>\w+)\.bank\.example", "*.shop.example", false),
            (r"\p{L}+\b[.]bank[.]example", "*.bank.example", true),
            (r"\p{L}+\b[.]bank[.]example", "*.shop.example", false),
            ("www[.].+", "*.shop.example", true),
            ("www[.].+", "shop.example", false),
            // Expressions that are too complex (a million states) or invalid count as overlapping.
            (".*a.{20}[.]bank[.]example", "*.shop.example", true),
            ("(", "shop.example", true),
        ] {
            let patterns = [match pattern.strip_prefix("*.") {
                Some(suffix) => HostPattern::Suffix(suffix.into()),
                None => HostPattern::Exact(pattern.into()),
            }];

            assert_eq!(matches_any(expression, &patterns), expected, "{expression} and {pattern}");
        }
    }
}
