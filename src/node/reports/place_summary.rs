//! Chooses the rules whose requests are sampled, and reports what their bad requests have in common.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_engine::places::samples::RuleSamples;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::{RuleOutcomes, Symptom};
use tradewind_model::reports::places::RulePlaces;
use tradewind_proxy::routes::sites::Routes;

/// Together these bound the work, whatever the traffic: a sample takes about a microsecond.
const MAX_RULES: usize = 16;
const SAMPLES_PER_SUMMARY: u16 = 200;
/// A rule's harm is its bad requests, of which this part remains after each summary.
const HARM_DECAY: f64 = 0.9;
/// Other symptoms also occur in healthy traffic. They count from one in so many requests on, and
/// so many of them count as one failure.
const ORDINARY_RATIO: u64 = 20;
/// For how long a rule is sampled after that.
const SAMPLING_TIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct PlaceSummarizer(BTreeMap<RuleId, Sampled>);

#[derive(Default)]
struct Sampled {
    samples: RuleSamples,
    harm: f64,
    until: Option<Moment>,
}

impl PlaceSummarizer {
    /// The places to report beside these outcomes.
    pub(super) fn summarize(
        &mut self,
        outcomes: &[RuleOutcomes],
        routes: &Routes,
        now: Moment,
    ) -> Vec<RulePlaces> {
        for RuleOutcomes { rule, outcomes, .. } in outcomes {
            let frequent = outcomes
                .symptoms
                .iter()
                .filter(|count| **count * ORDINARY_RATIO >= outcomes.requests);
            let harm = outcomes[Symptom::Failed] * ORDINARY_RATIO + frequent.sum::<u64>();
            if harm > 0 {
                let sampled = self.0.entry(rule.clone()).or_default();
                sampled.harm += harm as f64;
                sampled.until = Some(now + SAMPLING_TIME);
            }
        }
        let mut all = Vec::from_iter(std::mem::take(&mut self.0));
        all.sort_by(|(_, one), (_, other)| other.harm.total_cmp(&one.harm));
        let mut reported = Vec::new();
        for (rule, mut sampled) in all {
            let Some(route) = routes.route(&rule) else { continue };
            let counters = route.payload.stats.counters.symptoms();
            if self.0.len() == MAX_RULES || sampled.until < Some(now) {
                counters.take_samples(0);
                continue;
            }
            if let Some(places) =
                sampled.samples.update(counters.take_samples(SAMPLES_PER_SUMMARY), now)
            {
                reported.push(RulePlaces { rule: rule.clone(), places });
            }
            sampled.harm *= HARM_DECAY;
            self.0.insert(rule, sampled);
        }
        reported
    }
}
