//! The `ready` rules and the drains of a route table.
//!
//! `ready` rules are looked up before all others. They match only exact paths, so a bit set of
//! their path lengths lets nearly all other requests skip that look-up.

use std::sync::Arc;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Action, PathMatch};

use super::route::Route;

#[derive(Debug)]
pub(super) struct ReadinessRules<T> {
    /// One bit for the length of each path of a `ready` rule; 0 without such rules.
    path_lengths: u64,
    pub(super) routes: OrdMap<RuleId, Arc<Route<T>>>,
}

impl<T> ReadinessRules<T> {
    /// Whether a `ready` rule may match this path. There are false positives, but no false
    /// negatives.
    #[inline]
    pub(super) fn may_match(&self, path: &str) -> bool {
        self.path_lengths & length_bit(path) != 0
    }

    /// Adds a rule to the list if it is a `ready` rule or a drain.
    pub(super) fn insert(&mut self, route: &Arc<Route<T>>) {
        if matches!(route.rule.action, Action::Ready(_) | Action::Drain(_)) {
            self.path_lengths |= length_bits(route);
            self.routes.insert(route.id.clone(), route.clone());
        }
    }

    /// Removes a rule from the list; costs O(`ready` rules) if it was there.
    pub(super) fn remove(&mut self, id: &RuleId) {
        if self.routes.contains_key(id) {
            self.routes.remove(id);
            self.path_lengths = self.routes.values().fold(0, |all, route| all | length_bits(route));
        }
    }
}

impl_clone!(ReadinessRules { path_lengths, routes });
impl_default!(ReadinessRules { path_lengths, routes });

fn length_bits<T>(route: &Route<T>) -> u64 {
    let bits = route.rule.alternatives.iter().map(|alternative| match &alternative.path {
        Some(PathMatch::Exact(path)) => length_bit(path),
        _ => 0,
    });
    bits.fold(0, |all, bit| all | bit)
}

fn length_bit(path: &str) -> u64 {
    1 << (path.len() % u64::BITS as usize)
}
