//! The last changes in the load balancing of one rule.

use std::collections::{BTreeMap, VecDeque};

use tradewind_balancer::condition::Condition;
use tradewind_model::reports::summary::BalanceChange;

/// The changes, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    recent: VecDeque<BalanceChange>,
    /// How many changes `take_new` has not returned yet.
    new: usize,
    /// The targets that were not normal at the last look, by `replica_identity`.
    pub(crate) conditions: BTreeMap<u64, Condition>,
}

impl ChangeLog {
    pub(crate) fn push(&mut self, change: BalanceChange) {
        if self.recent.len() == BalanceChange::KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(change);
        self.new += 1;
    }

    pub(crate) fn all(&self) -> Vec<BalanceChange> {
        self.recent.iter().cloned().collect()
    }

    pub(crate) fn take_new(&mut self) -> Vec<BalanceChange> {
        let old = self.recent.len().saturating_sub(std::mem::take(&mut self.new));
        self.recent.iter().skip(old).cloned().collect()
    }
}
