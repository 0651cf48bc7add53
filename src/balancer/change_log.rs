//! The last changes in the load balancing of one rule.

use std::collections::{BTreeMap, VecDeque};

use tradewind_model::reports::summary::BalanceChange;

use crate::condition::Condition;

/// The changes, the oldest first.
#[derive(Debug, Default)]
pub struct ChangeLog {
    recent: VecDeque<BalanceChange>,
    /// How many changes `take_new` has not returned yet.
    new: usize,
    /// The targets that were not normal at the last look, by their identity.
    pub conditions: BTreeMap<u64, Condition>,
}

impl ChangeLog {
    /// Adds a change, and forgets the oldest one if the log is full.
    pub fn push(&mut self, change: BalanceChange) {
        if self.recent.len() == BalanceChange::KEPT {
            self.recent.pop_front();
        }
        self.recent.push_back(change);
        self.new += 1;
    }

    /// The changes that are kept.
    pub fn all(&self) -> Vec<BalanceChange> {
        self.recent.iter().cloned().collect()
    }

    /// The changes since the last call.
    pub fn take_new(&mut self) -> Vec<BalanceChange> {
        let old = self.recent.len().saturating_sub(std::mem::take(&mut self.new));
        self.recent.iter().skip(old).cloned().collect()
    }
}
