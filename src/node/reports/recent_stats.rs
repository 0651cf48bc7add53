//! Tracks each rule's requests of the last minute or two, as the baseline for a new rollout.
//!
//! Two snapshots of the non-zero counters are kept for each rule that ever had requests, at about
//! 250 bytes each. The number of rules is limited. A rule beyond the limit has no baseline, so the
//! orchestrator compares it with other nodes instead.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::{ObservedTraffic, Outcomes};
use tradewind_model::reports::traffic::RequestStats;
use tradewind_proxy::routes::active::RouteTraffic;
use tradewind_proxy::routes::sites::Routes;

use crate::activation::StagedRuleState;
use crate::blocking::run_blocking;

/// The two latest snapshots of the rules' counters, taken a minute apart.
#[derive(Default)]
pub(crate) struct RecentStats {
    older: CounterSnapshots,
    newer: CounterSnapshots,
    read: Option<Moment>,
    /// The snapshot from which each rollout's baseline is counted: the rule's entry in `older` when
    /// the rollout began. `None` if it had no entry.
    kept: BTreeMap<RuleId, Option<CounterSnapshot>>,
}

#[derive(Default)]
struct CounterSnapshots {
    rules: BTreeMap<RuleId, CounterSnapshot>,
    /// Whether rules were left out because too many had requests.
    is_partial: bool,
}

/// The non-zero counters of one rule, each with its index.
#[derive(Clone, Debug, Default)]
struct CounterSnapshot(Box<[(u8, u64)]>);

impl RecentStats {
    /// Remembers the baselines of the rules in a rollout (`staged`), and takes a new snapshot once
    /// a minute.
    pub(crate) fn update(
        &mut self,
        routes: &Routes,
        staged: &[(RuleId, StagedRuleState)],
        now: Moment,
    ) {
        for (id, _) in staged {
            if !self.kept.contains_key(id) {
                self.kept.insert(id.clone(), self.older.get(id));
            }
        }
        self.kept.retain(|id, _| staged.binary_search_by(|(staged, _)| staged.cmp(id)).is_ok());

        if self.read.is_none_or(|read| now.since(read) >= MINUTE) {
            let newest = if routes.len() > QUICK_RULES {
                run_blocking(|| CounterSnapshots::of(routes))
            } else {
                CounterSnapshots::of(routes)
            };
            self.older = std::mem::replace(&mut self.newer, newest);
            self.read = Some(now);
        }
    }

    /// Returns a rule's stats between the last two snapshots, or zeros if they are unknown.
    pub(crate) fn last_minute(&self, rule: &RuleId) -> ObservedTraffic {
        match (self.older.get(rule), self.newer.get(rule)) {
            (Some(older), Some(newer)) => newer.stats().since(&older.stats()),
            _ => ObservedTraffic::default(),
        }
    }

    /// Returns a rule's stats from the last minute or two before its rollout began.
    pub(crate) fn before(&self, rule: &RuleId, staged: &StagedRuleState) -> ObservedTraffic {
        match self.kept.get(rule) {
            None => staged.before,
            Some(None) => ObservedTraffic::default(),
            Some(Some(reading)) => staged.before.since(&reading.stats()),
        }
    }
}

impl CounterSnapshots {
    fn of(routes: &Routes) -> CounterSnapshots {
        let mut readings = CounterSnapshots::default();
        for route in routes.routes() {
            if !route.payload.stats.counters.has_requests() {
                continue;
            }
            if readings.rules.len() == MAX_RULES {
                readings.is_partial = true;
                break;
            }
            readings.rules.insert(route.id.clone(), CounterSnapshot::of(&route.observed()));
        }
        readings
    }

    fn get(&self, id: &RuleId) -> Option<CounterSnapshot> {
        // In a complete snapshot, a missing rule has had no requests yet.
        let none = || (!self.is_partial).then(CounterSnapshot::default);
        self.rules.get(id).cloned().or_else(none)
    }
}

impl CounterSnapshot {
    fn of(ObservedTraffic { stats, outcomes }: &ObservedTraffic) -> CounterSnapshot {
        let counted = (0..).zip(stats.counts().chain(outcomes.counts()));
        CounterSnapshot(counted.filter(|(_, count)| *count > 0).collect())
    }

    fn stats(&self) -> ObservedTraffic {
        let mut counts = [0; RequestStats::COUNTS + Outcomes::COUNTS];
        for (index, count) in &self.0 {
            counts[usize::from(*index)] = *count;
        }
        let stats = RequestStats::from_counts(&std::array::from_fn(|index| counts[index]));
        ObservedTraffic { stats, outcomes: Outcomes::from_counts(&counts[RequestStats::COUNTS..]) }
    }
}

const MINUTE: Duration = Duration::from_mins(1);
/// The most rules in a snapshot.
const MAX_RULES: usize = 50_000;
/// Above this number of rules, a snapshot takes milliseconds and needs `run_blocking`.
const QUICK_RULES: usize = 25_000;

#[cfg(test)]
mod tests {
    use tradewind_model::reports::latencies::Latencies;
    use tradewind_model::reports::traffic::Requests;

    use super::*;

    #[test]
    fn counter_snapshot_round_trips() {
        let mut stats = RequestStats {
            requests: Requests { answered: 900, failed: 3 },
            ..RequestStats::default()
        };
        stats.latencies.add(Latencies::bucket(Duration::from_millis(9)), 897);
        stats.responses.add(8, 890);
        stats.responses.add(13, 7);
        let mut stats =
            ObservedTraffic { stats, outcomes: Outcomes::from_counts(&[9, 0, 0, 0, 0, 0, 2]) };
        assert_eq!(CounterSnapshot::of(&stats).stats(), stats);
        stats.outcomes = Outcomes::default();
        assert_eq!(CounterSnapshot::of(&stats).0.len(), 5);
        assert_eq!(CounterSnapshot::default().stats(), ObservedTraffic::default());
    }

    #[test]
    fn partial_snapshot_treats_missing_rules_as_unknown() {
        let id = RuleId::parse("shop").unwrap();
        assert!(CounterSnapshots::default().get(&id).is_some_and(|reading| reading.0.is_empty()));
        assert!(
            CounterSnapshots { is_partial: true, ..CounterSnapshots::default() }.get(&id).is_none()
        );
    }
}
