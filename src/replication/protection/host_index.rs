//! Finds values by host patterns that include each other, without comparing all pairs.
//!
//! A key has the labels of its pattern in reverse order: `com.example.shop` for a name,
//! `com.example.` for `*.example.com`, and the empty text for every host. So the key of a wildcard
//! is a prefix of the keys of all patterns that it includes.

use std::collections::BTreeMap;
use std::ops::Bound;

use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::Outline;

/// Values by host pattern. `None` is the pattern of a rule without hosts.
#[derive(Debug)]
pub struct HostIndex<T> {
    by_key: BTreeMap<String, Vec<T>>,
}

impl<T> Default for HostIndex<T> {
    fn default() -> HostIndex<T> {
        HostIndex { by_key: BTreeMap::new() }
    }
}

impl<T: Clone> HostIndex<T> {
    /// Adds a value under one pattern.
    pub fn insert(&mut self, pattern: Option<&HostPattern>, value: T) {
        self.by_key.entry(key(pattern)).or_default().push(value);
    }

    /// Adds a value under each pattern of a rule.
    pub fn insert_rule(&mut self, rule: &Outline, value: T) {
        for pattern in rule.patterns() {
            self.insert(pattern, value.clone());
        }
    }

    /// Returns the values of all patterns that cover `pattern`, including `pattern` itself.
    pub fn including(&self, pattern: Option<&HostPattern>) -> Vec<T> {
        let key = key(pattern);
        let found = including_keys(&key).into_iter().filter_map(|wider| self.by_key.get(wider));
        found.flatten().cloned().collect()
    }

    /// Returns the values of all patterns that have a host in common with `pattern`.
    pub fn overlapping(&self, pattern: Option<&HostPattern>) -> Vec<T> {
        let mut found = self.including(pattern);
        if !matches!(pattern, Some(HostPattern::Exact(_))) {
            let key = key(pattern);
            let later = self.by_key.range::<str, _>((Bound::Excluded(&*key), Bound::Unbounded));
            let narrower = later.take_while(|(other, _)| other.starts_with(&key));
            found.extend(narrower.flat_map(|(_, values)| values).cloned());
        }
        found
    }

    /// The values of the patterns that have a host in common with a rule; some may be repeated.
    pub fn overlapping_rule(&self, rule: &Outline) -> Vec<T> {
        rule.patterns().flat_map(|pattern| self.overlapping(pattern)).collect()
    }
}

/// The keys of the patterns that include all hosts of this key, from the widest to the key itself.
pub fn including_keys(key: &str) -> Vec<&str> {
    let wildcards = key.match_indices('.').map(|(at, _)| &key[..=at]);
    let mut keys: Vec<&str> = [""].into_iter().chain(wildcards).chain([key]).collect();
    keys.dedup();
    keys
}

/// Returns the index key of a pattern, which has its labels in reverse order.
pub fn key(pattern: Option<&HostPattern>) -> String {
    let reversed = |name: &str| name.rsplit('.').collect::<Vec<_>>().join(".");
    match pattern {
        None => String::new(),
        Some(HostPattern::Exact(name)) => reversed(name),
        Some(HostPattern::Suffix(suffix)) => reversed(suffix) + ".",
    }
}

/// Ranks a host pattern. The rule or site with the higher rank takes precedence.
pub fn specificity(pattern: Option<&HostPattern>) -> usize {
    match pattern {
        None => 0,
        Some(HostPattern::Suffix(suffix)) => suffix.len(),
        Some(HostPattern::Exact(_)) => usize::MAX,
    }
}

/// The hosts that two overlapping patterns have in common.
pub fn narrower<'p>(
    one: Option<&'p HostPattern>,
    other: Option<&'p HostPattern>,
) -> Option<&'p HostPattern> {
    if specificity(one) >= specificity(other) { one } else { other }
}
