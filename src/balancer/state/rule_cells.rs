//! The targets at which one rule has had errors lately, each with its health for that rule.
//!
//! Most rules have no such targets, so many rules on a large pool need no memory per rule and
//! target. The list is copied when a target enters or leaves it, which happens at most once a
//! minute for each target.

use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use tradewind_model::moment::Moment;

use super::cell::TargetCell;

/// The cells of one rule, in the order of their keys.
#[derive(Debug, Default)]
pub(crate) struct SharedRuleCells(ArcSwap<Vec<TargetCell>>);

/// A snapshot of one rule's own cells.
#[derive(Debug, Default)]
pub struct RuleCells(Option<Guard<Arc<Vec<TargetCell>>>>);

impl RuleCells {
    /// Whether the rule has no cells of its own, and so uses the shared health of every target.
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|cells| cells.is_empty())
    }

    /// Returns the rule's own cell for a target, or the `shared` cell if it has none.
    #[inline]
    pub fn of<'a>(&'a self, shared: &'a TargetCell) -> &'a TargetCell {
        self.own(shared).unwrap_or(shared)
    }

    /// Returns the rule's own cell for a target, unless it has none or the target has recovered.
    #[inline]
    pub fn own(&self, shared: &TargetCell) -> Option<&TargetCell> {
        let cells = self.0.as_ref()?;
        let at = cells.binary_search_by_key(&shared.key(), TargetCell::key).ok()?;
        Some(&cells[at]).filter(|cell| !cell.has_recovered())
    }

    /// Whether the rule may have ejected a target.
    pub fn has_ejected(&self) -> bool {
        self.0.as_ref().is_some_and(|cells| cells.iter().any(TargetCell::was_ejected))
    }
}

impl SharedRuleCells {
    pub(crate) fn load(&self) -> RuleCells {
        RuleCells(Some(self.0.load()))
    }

    /// Adds a cell with a separate health for this rule, unless another thread has just added one.
    pub(crate) fn insert(&self, shared: &TargetCell, now: Moment) {
        self.0.rcu(|cells| {
            let mut kept = needed(cells, now);
            if let Err(at) = kept.binary_search_by_key(&shared.key(), TargetCell::key) {
                kept.insert(at, shared.with_own_health(now));
            }
            kept
        });
    }

    /// Forgets the targets that work again.
    pub(crate) fn prune(&self, now: Moment) {
        self.0.rcu(|cells| needed(cells, now));
    }
}

fn needed(cells: &[TargetCell], now: Moment) -> Vec<TargetCell> {
    let is_needed = |cell: &&TargetCell| {
        let health = cell.health();
        !cell.has_recovered()
            && !health.is_at_rest(now)
            && health.last_error.age_ms(now) < CELL_TTL_MS
    };
    cells.iter().filter(is_needed).map(TargetCell::share).collect()
}

/// A cell is dropped after this time without errors, even if its target never answered again. The
/// target has probably left the rule.
const CELL_TTL_MS: f64 = 3_600_000.0;
