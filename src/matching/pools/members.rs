//! The rules that add targets to each pool.
//!
//! The contents do not depend on the order in which rules arrived, so nodes with the same rules
//! have the same targets in the same order. Cloning copies only a few pointers.

use std::sync::Arc;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::Target;
use tradewind_model::rule::pool::{Pool, PoolName};

/// The targets of all pools, indexed by pool name and by contributing rule.
#[derive(Clone, Debug, Default)]
pub struct Pools {
    by_name: OrdMap<PoolName, OrdMap<RuleId, Arc<Pool>>>,
    by_rule: OrdMap<RuleId, Arc<Pool>>,
}

impl Pools {
    /// Sets the targets that a rule adds to a pool. `None` removes them. Returns the names of the
    /// pools that changed.
    pub fn set(&mut self, id: &RuleId, pool: Option<&Pool>) -> Vec<PoolName> {
        let mut changed = Vec::new();
        if self.by_rule.get(id).map(|held| &**held) == pool {
            return changed;
        }

        if let Some(held) = self.by_rule.remove(id) {
            let mut rules = self.by_name.remove(&held.name).unwrap_or_default();
            rules.remove(id);
            if !rules.is_empty() {
                self.by_name.insert(held.name.clone(), rules);
            }
            changed.push(held.name.clone());
        }

        if let Some(pool) = pool.cloned().map(Arc::new) {
            self.by_name.entry(pool.name.clone()).or_default().insert(id.clone(), pool.clone());
            changed.push(pool.name.clone());
            self.by_rule.insert(id.clone(), pool);
        }

        changed.dedup();
        changed
    }

    /// The rules that add to a pool, in id order, each with its targets.
    pub fn sources(&self, name: &PoolName) -> impl Iterator<Item = (&RuleId, &[Target])> {
        let rules = self.by_name.get(name).into_iter().flatten();
        rules.map(|(id, pool)| (id, pool.targets.as_slice()))
    }
}
