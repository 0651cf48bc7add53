//! What the requests of each rule were like in the last minute or two: for rollouts that begin.
//!
//! Keeps two readings of the counters of each rule that ever had requests, without the zeros: about
//! 250 bytes each. Of rules beyond `RULES` nothing is known: the orchestrator compares them with other
//! nodes then.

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

/// The readings.
#[derive(Default)]
pub(crate) struct RecentFigures {
    older: Readings,
    newer: Readings,
    read: Option<Moment>,
    /// The older readings of rules in a rollout, as they were when it began; none where it is unknown.
    kept: BTreeMap<RuleId, Option<Reading>>,
}

#[derive(Default)]
struct Readings {
    rules: BTreeMap<RuleId, Reading>,
    /// There were too many rules with requests.
    is_partial: bool,
}

/// The counters that were not 0, by their index among all.
#[derive(Clone, Debug, Default)]
struct Reading(Box<[(u8, u64)]>);

impl RecentFigures {
    /// Reads the counters if it is time to.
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

    /// The figures of a rule between the last two readings; none where they are not known.
    pub(crate) fn last_minute(&self, rule: &RuleId) -> Observed {
        match (self.older.get(rule), self.newer.get(rule)) {
            (Some(older), Some(newer)) => newer.figures().since(&older.figures()),
            _ => Observed::default(),
        }
    }

    /// The figures from before a rollout without those that are old.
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
        // A rule without a reading had no requests yet.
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
/// Rules with requests that are remembered.
const RULES: usize = 50_000;
/// Reading the counters of so many rules takes milliseconds.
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
