//! Groups the rules that balance by latency over the same targets, so that they share what they learn.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};

use tradewind_balancer::RuleGroup;
use tradewind_model::rule::{Balance, Rule, sets};

use crate::routes::active::TargetList;

/// The groups of the active rules, by a hash of their written targets and pools. A group therefore
/// survives changes of its pools and DNS names.
#[derive(Default)]
pub(super) struct RuleGroups {
    by_targets: HashMap<u64, Weak<RuleGroup>>,
    hasher: RandomState,
}

impl RuleGroups {
    /// Returns the group of a rule whose targets are `list`, unless the rule has nothing to compare.
    pub(super) fn of(&mut self, rule: &Rule, list: &TargetList) -> Option<Arc<RuleGroup>> {
        if rule.balance != Balance::Latency || list.upstreams.len() < 2 {
            return None;
        }

        // Remove unused groups before the map would grow, which costs amortised O(1) per rule.
        if self.by_targets.len() == self.by_targets.capacity() {
            self.by_targets.retain(|_, group| group.strong_count() > 0);
            self.by_targets.reserve(self.by_targets.len());
        }

        let known = self.by_targets.entry(self.key(rule, list)).or_default();
        let group = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&group);
        Some(group)
    }

    /// Hashes the written targets and pools of a rule. The order of the targets does not matter, but
    /// their sets and zones do, because they divide the targets into localities.
    fn key(&self, rule: &Rule, list: &TargetList) -> u64 {
        let targets = rule.targets().iter().zip(sets::number(rule.targets()));
        let targets = targets.map(|(target, set)| self.hasher.hash_one((&target.address, set)));
        let pools = rule.pool_names().enumerate().map(|pool| self.hasher.hash_one(pool));
        targets.chain(pools).fold(list.has_zones().into(), u64::wrapping_add)
    }
}
