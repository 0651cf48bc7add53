//! The outcomes of rules in a traffic report.
//!
//! A report has no room for all rules. The counts of the others wait for their turn, so that the good
//! requests of a quiet rule arrive as completely as its bad ones.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::hedges::HedgeCounts;
use tradewind_model::reports::outcome_counts::{MAX_LISTED, Outcomes, RuleOutcomes, Symptom};
use tradewind_proxy::routes::active::{ActiveRoute, RouteTargets};

/// The rules with requests that were not reported yet, and for how many reports each has waited.
#[derive(Default)]
pub(super) struct PendingOutcomes(BTreeMap<RuleId, (u32, RuleOutcomes)>);

impl PendingOutcomes {
    /// Adds the requests of a rule since the last report.
    pub(super) fn add(&mut self, route: &ActiveRoute, new: &Outcomes, ended: u64) {
        let Some(pending) = self.count(&route.id, new, ended) else { return };
        pending.hedges.add(route.payload.stats.counters.take_hedges());
        if new[Symptom::Rejected] > 0 {
            let (status, mut by_index) = route.payload.stats.counters.symptoms().take_rejections();
            by_index.retain(|index, _| *index < route.payload.upstreams.len());
            let reported =
                by_index.into_iter().map(|(index, count)| (route.reported_index(index), count));
            pending.rejected_with = status;
            pending.rejected_at = reported.collect();
            pending.rejected_at.sort_by_key(|(_, count)| Reverse(*count));
            pending.rejected_at.truncate(MAX_LISTED);
        }
    }

    fn count(&mut self, id: &RuleId, new: &Outcomes, ended: u64) -> Option<&mut RuleOutcomes> {
        let has_room = self.0.len() < MAX_PENDING || is_urgent(new) || self.0.contains_key(id);
        if !has_room || *new == Outcomes::default() && ended == 0 {
            return None;
        }
        let first = || RuleOutcomes {
            rule: id.clone(),
            outcomes: Outcomes::default(),
            ended: 0,
            rejected_with: 0,
            rejected_at: Vec::new(),
            hedges: HedgeCounts::default(),
        };
        let (_, pending) = self.0.entry(id.clone()).or_insert_with(|| (0, first()));
        pending.outcomes.add(new);
        pending.ended += ended;
        Some(pending)
    }

    /// The rules whose turn it is.
    pub(super) fn take(&mut self) -> Vec<RuleOutcomes> {
        let mut all: Vec<_> = std::mem::take(&mut self.0).into_values().collect();
        all.sort_by_key(|(waited, rule)| {
            let lead = if is_urgent(&rule.outcomes) { URGENT_LEAD } else { 0 };
            Reverse((waited + lead, rule.outcomes.requests))
        });
        for (waited, mut rule) in
            all.split_off(all.len().min(MAX_LISTED)).into_iter().take(MAX_PENDING)
        {
            // They belong to the attempts in this report.
            rule.rejected_at.clear();
            self.0.insert(rule.rule.clone(), (waited + 1, rule));
        }
        all.into_iter().map(|(_, rule)| rule).collect()
    }
}

/// Whether a twentieth went wrong.
fn is_urgent(outcomes: &Outcomes) -> bool {
    Symptom::UNSUCCESSFUL.iter().map(|it| outcomes[*it]).sum::<u64>() * 20
        >= outcomes.requests.max(1)
}

/// So many rules have had their turn after about 40 reports.
const MAX_PENDING: usize = 2_000;
/// An urgent rule goes before those that have waited for up to this many reports longer.
const URGENT_LEAD: u32 = 50;

#[cfg(test)]
mod tests {
    use tradewind_model::samples::id;

    use super::*;

    #[test]
    fn a_failing_rule_is_in_each_report_and_the_requests_of_all_others_arrive_in_turn() {
        let (mut pending, mut arrived) = (PendingOutcomes::default(), BTreeMap::new());
        for report in 0..30 {
            for number in (0..500).filter(|_| report < 15) {
                pending.count(&id(&format!("good-{number}")), &Outcomes::from_counts(&[2]), 2);
            }
            pending.count(&id("quiet"), &Outcomes::from_counts(&[1, 1]), 1);
            let listed = pending.take();
            assert!(listed.len() <= MAX_LISTED && listed[0].rule == id("quiet"));
            for rule in listed {
                *arrived.entry(rule.rule).or_insert(0) += rule.outcomes.requests;
            }
        }
        assert_eq!(arrived.into_values().collect::<Vec<_>>(), [30; 501]);
    }
}
