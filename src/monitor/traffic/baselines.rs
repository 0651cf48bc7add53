//! Preserves the baselines of ongoing incidents across a restart. A new process would otherwise
//! learn the incident as normal traffic.

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::Symptom;

use super::fleet_traffic::{FleetTraffic, MAX_RULES};
use super::rule_row::RuleRow;
use crate::detector::{BASELINE_REQUESTS, second};

const MAX_BASELINES: usize = 1_000;

/// A baseline in a form that can be stored: the rule, the symptom, the usual counts, and the usual
/// latency from each region.
pub type Baseline = (String, String, [f64; 5], Vec<(String, f64)>);

impl FleetTraffic {
    /// Exports the baselines of the ongoing incidents. `Symptom::Failed` is left out, because it
    /// needs no baseline.
    pub fn baselines(&self, now: Moment) -> Vec<Baseline> {
        let watched =
            self.rules.iter().filter_map(|(id, row)| Some((id, row, row.watch.as_ref()?)));
        let all = watched.flat_map(|(id, row, watch)| {
            let refusals = [(Symptom::Refused, &row.refusals.detector)];
            let detectors =
                watch.detectors().chain(refusals).filter(|(it, _)| *it != Symptom::Failed);
            detectors.filter_map(move |(symptom, detector)| {
                let usual = detector.usual_before_incident(second(now))?;
                let latencies = watch
                    .medians
                    .iter()
                    .map(|(region, it)| (self.regions.name(*region).to_owned(), it.usual_ms));
                Some((id.to_string(), symptom.as_str().to_owned(), usual, latencies.collect()))
            })
        });

        all.take(MAX_BASELINES).collect()
    }

    /// Restores the baselines that an earlier process has exported.
    pub fn resume(&mut self, baselines: &[Baseline], now: Moment) {
        for (rule, symptom, usual, latencies) in baselines {
            let Some((id, symptom)) = RuleId::parse(rule).zip(Symptom::parse(symptom)) else {
                continue;
            };
            let Some((row, _)) = self.rules.entry(&id, MAX_RULES, RuleRow::default) else {
                continue;
            };

            row.heard = second(now);
            let watch = row.watch_mut(second(now));
            for (region, ms) in latencies {
                watch.medians.follow(self.regions.number(region), *ms, BASELINE_REQUESTS, now);
            }

            match watch.detector_mut(symptom) {
                Some(detector) => detector.resume(*usual),
                None => row.refusals.detector.resume(*usual),
            }
        }
    }
}
