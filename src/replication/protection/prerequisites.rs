//! Which overrides may take effect, given the overrides that they require.
//!
//! Nodes and orchestrators decide this in the same way. Overrides may require each other; then they
//! take effect together.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::overrides::{Override, OverrideMark};

/// Returns for each candidate whether it is ready, which means that each of its prerequisites is
/// active or is a ready candidate.
pub(crate) fn ready(
    candidates: &[&Override],
    is_active: impl Fn(&OverrideMark) -> bool,
) -> Vec<bool> {
    let mut ready = vec![true; candidates.len()];
    if candidates.iter().all(|one| one.requires.is_empty()) {
        return ready;
    }

    let mut by_id: BTreeMap<&RuleId, Vec<usize>> = BTreeMap::new();
    for (at, one) in candidates.iter().enumerate() {
        by_id.entry(&one.id).or_default().push(at);
    }

    // Rule out the candidates with an unmet prerequisite. Each may block others, so repeat until
    // nothing changes.
    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for (at, one) in candidates.iter().enumerate() {
            let is_met = |mark: &OverrideMark| {
                let mut same_rule = by_id.get(&mark.id).into_iter().flatten();
                same_rule.any(|other| ready[*other] && candidates[*other].is_at_least(mark))
                    || is_active(mark)
            };
            if ready[at] && !one.requires.iter().all(is_met) {
                ready[at] = false;
                has_changed = true;
            }
        }
    }

    ready
}
