//! Tracks each rule's requests of the last minute or two, as the baseline for a new rollout.
//!
//! Two snapshots of the non-zero counters are kept for each rule that ever had requests, at about
//! 250 bytes each. The number of rules is limited. A rule beyond the limit has no baseline, so the
//! orchestrator compares it with other nodes instead.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::{Observed, Outcomes};
use tradewind_model::reports::traffic::Figures;
use tradewind_proxy::routes::active::RouteTraffic;
use tradewind_proxy::routes::sites::Routes;

use crate::activation::Staged;
use crate::blocking::run_blocking;

/// The two latest snapshots of the rules' counters, taken a minute apart.
#[derive(Default)]
pub(crate) struct RecentFigures {
    older: Readings,
    newer: Readings,
    read: Option<Moment>,
    /// For each rule in a rollout, its older snapshot from when the rollout began. `None` if it had
    /// none.
    kept: BTreeMap<RuleId, Option<Reading>>,
}

#[derive(Default)]
struct Readings {
    rules: BTreeMap<RuleId, Reading>,
    /// Whether rules were left out because too many had requests.
    is_partial: bool,
}

/// The non-zero counters of one rule, each with its index.
#[derive(Clone, Debug, Default)]
struct Reading(Box<[(u8, u64)]>);

impl RecentFigures {
    /// Keeps the baselines of the `staged` rules, and takes a new snapshot once a minute.
    pub(crate) fn update(&mut self, routes: &Routes, staged: &[(RuleId, Staged)], now: Moment) {
        for (id, _) in staged {
            if !self.kept.contains_key(id) {
                self.kept.insert(id.clone(), self.older.get(id));
            }
        }
        self.kept.retain(|id, _| staged.binary_search_by(|(staged, _)| staged.cmp(id)).is_ok());

        if self.read.is_none_or(|read| now.since(read) >= MINUTE) {
            let newest = if routes.len() > MANY {
                run_blocking(|| Readings::of(routes))
            } else {
                Readings::of(routes)
            };
            self.older = std::mem::replace(&mut self.newer, newest);
            self.read = Some(now);
        }
    }

    /// Returns a rule's figures between the last two snapshots, or zeros if they are unknown.
    pub(crate) fn last_minute(&self, rule: &RuleId) -> Observed {
        match (self.older.get(rule), self.newer.get(rule)) {
            (Some(older), Some(newer)) => newer.figures().since(&older.figures()),
            _ => Observed::default(),
        }
    }

    /// Returns a rule's figures from the last minute or two before its rollout began.
    pub(crate) fn before(&self, rule: &RuleId, staged: &Staged) -> Observed {
        match self.kept.get(rule) {
            None => staged.before,
            Some(None) => Observed::default(),
            Some(Some(reading)) => staged.before.since(&reading.figures()),
        }
    }
}

impl Readings {
    fn of(routes: &Routes) -> Readings {
        let mut readings = Readings::default();
        for route in routes.routes() {
            if route.payload.stats.counters.outcomes().requests == 0 {
                continue;
            }
            if readings.rules.len() == RULES {
                readings.is_partial = true;
                break;
            }
            readings.rules.insert(route.id.clone(), Reading::of(&route.observed()));
        }
        readings
    }

    fn get(&self, id: &RuleId) -> Option<Reading> {
        // In a complete snapshot, a missing rule has had no requests yet.
        let none = || (!self.is_partial).then(Reading::default);
        self.rules.get(id).cloned().or_else(none)
    }
}

impl Reading {
    fn of(Observed { figures, outcomes }: &Observed) -> Reading {
        let counted = (0..).zip(figures.counts().chain(outcomes.counts()));
        Reading(counted.filter(|(_, count)| *count > 0).collect())
    }

    fn figures(&self) -> Observed {
        let mut counts = [0; Figures::COUNTS + Outcomes::COUNTS];
        for (index, count) in &self.0 {
            counts[usize::from(*index)] = *count;
        }
        let figures = Figures::from_counts(&std::array::from_fn(|index| counts[index]));
        Observed { figures, outcomes: Outcomes::from_counts(&counts[Figures::COUNTS..]) }
    }
}

const MINUTE: Duration = Duration::from_secs(60);
/// The most rules in a snapshot.
const RULES: usize = 50_000;
/// Above this number of rules, a snapshot takes milliseconds and needs `run_blocking`.
const MANY: usize = 25_000;

#[cfg(test)]
mod tests {
    use tradewind_model::reports::latencies::Latencies;
    use tradewind_model::reports::traffic::Requests;

    use super::*;

    #[test]
    fn a_reading_is_what_the_counters_were() {
        let mut figures =
            Figures { requests: Requests { answered: 900, failed: 3 }, ..Figures::default() };
        figures.latencies.add(Latencies::bucket(Duration::from_millis(9)), 897);
        figures.responses.add(8, 890);
        figures.responses.add(13, 7);
        let mut figures =
            Observed { figures, outcomes: Outcomes::from_counts(&[9, 0, 0, 0, 0, 0, 2]) };
        assert_eq!(Reading::of(&figures).figures(), figures);
        figures.outcomes = Outcomes::default();
        assert_eq!(Reading::of(&figures).0.len(), 5);
        assert_eq!(Reading::default().figures(), Observed::default());
    }

    #[test]
    fn without_a_reading_of_all_rules_nothing_is_known_of_the_others() {
        let id = RuleId::parse("shop").unwrap();
        assert!(Readings::default().get(&id).is_some_and(|reading| reading.0.is_empty()));
        assert!(Readings { is_partial: true, ..Readings::default() }.get(&id).is_none());
    }
}
