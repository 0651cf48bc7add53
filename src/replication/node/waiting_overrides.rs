//! Holds back overrides from peers until their prerequisites have arrived.
//!
//! An override can require others, such as the site that protects its rule. Until these arrive, it
//! is verified but not activated, stored or announced. Invariants: each waiting override has a
//! prerequisite, and at most `limits::OVERRIDES` are waiting.

use std::collections::BTreeSet;
use std::sync::Arc;

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::overrides::{Merged, Override, OverrideMark, OverrideSet};
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::limits;
use tradewind_model::moment::Moment;

use super::super::times::TIMES;
use crate::protection::prerequisites::ready;

/// The overrides that wait for prerequisites. Only the winning override of each rule is kept.
#[derive(Default)]
pub(super) struct WaitingOverrides {
    waiting: OverrideSet,
    /// When an override was last added.
    added: Option<Moment>,
}

impl WaitingOverrides {
    pub(super) fn add(&mut self, offered: Override, now: Moment) -> Merged {
        let merged = self.waiting.merge(Arc::new(offered));
        if matches!(merged, Merged::Won(_)) {
            self.added = Some(now);
        }
        merged
    }

    /// Whether the override that `mark` identifies is waiting, or an override that wins over it.
    pub(super) fn has(&self, mark: &OverrideMark) -> bool {
        self.waiting.of(&mark.id).is_some_and(|waiting| waiting.is_at_least(mark))
    }

    pub(super) fn contains(&self, offered: &Override) -> bool {
        self.waiting.of(&offered.id).is_some_and(|waiting| waiting.hash() == offered.hash())
    }

    pub(super) fn version(&self, id: &RuleId) -> Option<Version> {
        self.waiting.of(id).map(|waiting| waiting.version)
    }

    /// Moves the overrides whose prerequisites are met into `set`. Returns the marks of those that
    /// are now active.
    pub(super) fn release(&mut self, set: &mut RuleSet) -> Vec<OverrideMark> {
        let candidates: Vec<&Override> = self.waiting.iter().map(Arc::as_ref).collect();
        let ready = ready(&candidates, |mark| set.has(mark));
        let ready = candidates.iter().zip(ready).filter(|(_, is_ready)| *is_ready);
        let ids: Vec<RuleId> = ready.map(|(waiting, _)| waiting.id.clone()).collect();

        let new = ids.iter().filter(|id| set.overrides.of(id).is_none()).count();
        // The overrides may require each other, so there has to be room for all of them.
        if set.overrides.len() + new > limits::OVERRIDES {
            return Vec::new();
        }

        let mut won = Vec::new();
        for waiting in ids.iter().filter_map(|id| self.waiting.remove(id)) {
            if waiting.void_beside(set.ledger.as_ref()).is_some() {
                continue;
            }

            let mark = waiting.mark();
            let merged = set.overrides.merge(waiting);
            if matches!(merged, Merged::Won(_)) {
                won.push(mark);
            }
        }
        won
    }

    /// Returns the rule ids of the prerequisites that have not arrived, up to the limit of one
    /// pull.
    pub(super) fn missing(&self, set: &RuleSet) -> Vec<RuleId> {
        let mut missing = BTreeSet::new();
        for mark in self.waiting.iter().flat_map(|waiting| &waiting.requires) {
            if !set.has(mark) && !self.has(mark) {
                missing.insert(mark.id.clone());
            }
            if missing.len() == limits::PULL_RULES {
                break;
            }
        }
        missing.into_iter().collect()
    }

    /// Drops all waiting overrides if none has been added for a long time. Any that a neighbour
    /// still holds are pulled again.
    pub(super) fn expire(&mut self, now: Moment) {
        if self.added.is_some_and(|at| now.since(at) >= TIMES.waiting_overrides) {
            *self = WaitingOverrides::default();
        }
    }
}
