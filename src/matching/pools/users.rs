//! An index of the rules that use each pool, so that a change to a pool recompiles only those
//! rules.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::RuleId;
use tradewind_model::rule::pool::PoolName;

/// An index from pools to the rules that use them. `T` is the source from which a rule is
/// recompiled, and `K` identifies a pool.
#[derive(Debug)]
pub struct PoolUsers<T, K = PoolName> {
    by_pool: BTreeMap<K, BTreeSet<RuleId>>,
    rules: BTreeMap<RuleId, (Vec<K>, T)>,
}

impl<T, K: Clone + Ord> PoolUsers<T, K> {
    /// Records the pools that a rule uses now. A rule without pools is not kept.
    pub fn set(&mut self, id: &RuleId, pools: Vec<K>, source: impl FnOnce() -> T) {
        self.remove(id);
        for name in &pools {
            self.by_pool.entry(name.clone()).or_default().insert(id.clone());
        }
        if !pools.is_empty() {
            self.rules.insert(id.clone(), (pools, source()));
        }
    }

    /// Removes a rule.
    pub fn remove(&mut self, id: &RuleId) {
        for name in self.rules.remove(id).into_iter().flat_map(|(pools, _)| pools) {
            let Some(users) = self.by_pool.get_mut(&name) else { continue };
            users.remove(id);
            if users.is_empty() {
                self.by_pool.remove(&name);
            }
        }
    }

    /// The rules that use a pool.
    pub fn of(&self, name: &K) -> impl Iterator<Item = &RuleId> {
        self.by_pool.get(name).into_iter().flatten()
    }

    /// The source that `set` recorded for a rule.
    pub fn source(&self, id: &RuleId) -> Option<&T> {
        self.rules.get(id).map(|(_, source)| source)
    }

    /// Whether no rule uses a pool.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }
}

impl<T, K> Default for PoolUsers<T, K> {
    fn default() -> PoolUsers<T, K> {
        PoolUsers { by_pool: BTreeMap::new(), rules: BTreeMap::new() }
    }
}
