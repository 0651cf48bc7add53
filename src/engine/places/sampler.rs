//! Chooses the rules whose requests are sampled, and reports what their bad requests have in common.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::{RuleOutcomes, Symptom};
use tradewind_model::reports::places::{RequestSample, RulePlaces};

use super::samples::RuleSamples;

/// So many rules are sampled for the number of their bad requests, and as many for their share. A sample takes
/// about a microsecond.
const MAX_RULES: usize = 16;
const SAMPLES_PER_SUMMARY: u16 = 200;
/// The part of a rule's counts that remains after each summary.
const DECAY: f64 = 0.95;
/// Good requests that are added to each share, so that a few bad ones say little.
const PRIOR_REQUESTS: f64 = 20.0;
/// Other symptoms also occur in healthy traffic. They count from one in so many requests on, and
/// weigh less.
const ORDINARY_RATIO: u64 = 20;
/// For how long a rule is sampled after that.
const SAMPLING_TIME: Duration = Duration::from_secs(60);

/// The rules that a node samples.
#[derive(Default)]
pub struct Sampler(BTreeMap<RuleId, Candidate>);

/// A rule that has had bad requests lately.
#[derive(Default)]
struct Candidate {
    /// None while other rules take precedence.
    samples: Option<RuleSamples>,
    requests: f64,
    symptoms: [f64; Symptom::ALL.len()],
    until: Option<Moment>,
}

impl Sampler {
    /// The places to report beside these outcomes. `take_samples` returns the samples of a rule that still
    /// exists, and has so many of its next requests sampled.
    pub fn summarize(
        &mut self,
        outcomes: &[RuleOutcomes],
        mut take_samples: impl FnMut(&RuleId, u16) -> Option<Vec<RequestSample>>,
        now: Moment,
    ) -> Vec<RulePlaces> {
        outcomes.iter().for_each(|rule| self.count(rule, now));

        // The bits of numbers that are not negative have the order of those numbers.
        let mut all = Vec::from_iter(&mut self.0);
        all.sort_by_cached_key(|(_, it)| Reverse(it.harm().to_bits()));
        if let Some(rest) = all.get_mut(MAX_RULES..) {
            rest.sort_by_cached_key(|(_, it)| {
                Reverse((it.harm() / (it.requests + PRIOR_REQUESTS)).to_bits())
            });
        }

        let mut reported = Vec::new();
        for (rank, (rule, candidate)) in all.into_iter().enumerate() {
            candidate.requests *= DECAY;
            candidate.symptoms = candidate.symptoms.map(|count| count * DECAY);
            if rank >= 2 * MAX_RULES || candidate.until < Some(now) {
                if candidate.samples.take().is_some() {
                    take_samples(rule, 0);
                }
            } else if let Some(new) = take_samples(rule, SAMPLES_PER_SUMMARY)
                && let Some(places) = candidate.samples.get_or_insert_default().update(new, now)
            {
                reported.push(RulePlaces { rule: rule.clone(), places });
            }
        }
        self.0.retain(|_, candidate| candidate.until >= Some(now));
        reported
    }

    fn count(&mut self, RuleOutcomes { rule, outcomes, .. }: &RuleOutcomes, now: Moment) {
        let is_frequent = |count: &u64| count * ORDINARY_RATIO >= outcomes.requests.max(1);
        if outcomes[Symptom::Failed] > 0 || outcomes.symptoms.iter().any(is_frequent) {
            self.0.entry(rule.clone()).or_default().until = Some(now + SAMPLING_TIME);
        }

        if let Some(candidate) = self.0.get_mut(rule) {
            candidate.requests += outcomes.requests as f64;
            candidate
                .symptoms
                .iter_mut()
                .zip(outcomes.symptoms)
                .for_each(|(sum, count)| *sum += count as f64);
        }
    }
}

impl Candidate {
    /// The weighted bad requests with the worst symptom. Among very many rules, one is chance.
    fn harm(&self) -> f64 {
        let weighted = Symptom::ALL.into_iter().zip(self.symptoms).map(|(symptom, count)| {
            let weight = match symptom {
                Symptom::Failed => 20.0,
                Symptom::Abandoned => 5.0,
                Symptom::Cancelled => 0.5,
                _ => 1.0,
            };
            weight * (count - 1.0)
        });
        // A rule that gives way loses its samples.
        let lead = if self.samples.is_some() { 2.0 } else { 1.0 };
        lead * weighted.fold(0.0, f64::max)
    }
}
