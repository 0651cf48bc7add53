//! Chooses the rules whose requests are sampled, and reports what their bad requests have in common.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::outcome_counts::{Outcomes, Symptom};
use tradewind_model::reports::summary::TrafficSummary;

use super::samples::RuleSamples;

/// The number of rules that are examined for having the most bad requests. As many again are
/// examined for having the highest share of them. The limit bounds the cost of sampling, about a
/// microsecond per sample.
const MAX_RULES: usize = 16;
const SAMPLES_PER_SUMMARY: u16 = 200;
/// The fraction of a rule's counts that remains after each summary.
const DECAY: f64 = 0.95;
/// Added to the denominator of each share, so that a rule with very few requests does not rank
/// high.
const PRIOR_REQUESTS: f64 = 20.0;
/// A symptom other than `Failed` triggers sampling only if it affects at least one in this many
/// requests, because such symptoms also occur in healthy traffic.
const ORDINARY_RATIO: u64 = 20;
/// How long a rule remains a candidate after its bad requests last triggered sampling.
const SAMPLING_TIME: Duration = Duration::from_mins(1);

/// The number of samples per summary from which the node learns which paths work. They are divided
/// among the rules that are not being examined.
const LEARNING_SAMPLES: usize = 800;
const MIN_LEARNING_SAMPLES: usize = 3;
const MAX_LEARNING_SAMPLES: usize = 50;
const MAX_LEARNED_RULES: usize = 1_000;
/// The paths of a rule are forgotten after this time without a request.
const RETENTION: Duration = Duration::from_hours(6);

/// The rules that a node samples.
#[derive(Default)]
pub struct Sampler {
    candidates: BTreeMap<RuleId, SamplingCandidate>,
    sampled: BTreeMap<RuleId, Sampled>,
}

#[derive(Default)]
struct Sampled {
    samples: RuleSamples,
    last_request: Moment,
}

/// A rule that has had bad requests lately.
#[derive(Default)]
struct SamplingCandidate {
    /// Whether the rule ranks high enough for its bad requests to be examined.
    is_examined: bool,
    requests: f64,
    symptoms: [f64; Symptom::ALL.len()],
    until: Option<Moment>,
}

impl Sampler {
    /// Adds to `summary` what each rule's bad requests have in common.
    ///
    /// `take_samples(rule, count)` returns the collected samples of a rule, or `None` if the rule
    /// no longer exists. It also requests samples of the rule's next `count` requests.
    pub fn summarize(
        &mut self,
        summary: &mut TrafficSummary,
        mut take_samples: impl FnMut(&RuleId, u16) -> Option<Vec<RequestSample>>,
        now: Moment,
    ) {
        for (rule, listed) in summary.outcomes() {
            self.count(rule, &listed.outcomes, now);
        }
        self.choose_examined(now);

        // Divide the learning samples among the rules, and count the rules beyond the limit.
        let share = (LEARNING_SAMPLES / summary.outcomes().count().max(1))
            .clamp(MIN_LEARNING_SAMPLES, MAX_LEARNING_SAMPLES) as u16;
        let mut surplus = self.sampled.len().saturating_sub(MAX_LEARNED_RULES + 2 * MAX_RULES);

        // Examine the chosen rules, learn the paths of the others, and drop idle rules.
        self.sampled.retain(|rule, Sampled { samples, last_request }| {
            let places = if self.candidates.get(rule).is_some_and(|it| it.is_examined) {
                let Some(new) = take_samples(rule, SAMPLES_PER_SUMMARY) else { return false };
                samples.update(new, now)
            } else if *last_request == now {
                samples.learn(&take_samples(rule, share).unwrap_or_default(), now)
            } else if surplus > 0 || now.since(*last_request) > RETENTION {
                surplus = surplus.saturating_sub(1);
                take_samples(rule, 0);
                return false;
            } else {
                samples.learn(&[], now)
            };

            if places.is_some() {
                summary.rule_mut(rule).fault_locations = places;
            }
            true
        });
    }

    fn choose_examined(&mut self, now: Moment) {
        self.candidates.retain(|_, candidate| candidate.until >= Some(now));

        // Rank the first rules by their bad requests, and the rest by their share of them.
        // `to_bits` preserves the order of non-negative floats.
        let mut all = Vec::from_iter(&mut self.candidates);
        all.sort_by_cached_key(|(_, it)| Reverse(it.harm().to_bits()));
        if let Some(rest) = all.get_mut(MAX_RULES..) {
            rest.sort_by_cached_key(|(_, it)| {
                Reverse((it.harm() / (it.requests + PRIOR_REQUESTS)).to_bits())
            });
        }

        for (rank, (rule, candidate)) in all.into_iter().enumerate() {
            candidate.requests *= DECAY;
            candidate.symptoms = candidate.symptoms.map(|count| count * DECAY);
            candidate.is_examined = rank < 2 * MAX_RULES;
            if candidate.is_examined {
                self.sampled.entry(rule.clone()).or_default().last_request = now;
            }
        }
    }

    fn count(&mut self, rule: &RuleId, outcomes: &Outcomes, now: Moment) {
        if self.sampled.len() < MAX_LEARNED_RULES || self.sampled.contains_key(rule) {
            self.sampled.entry(rule.clone()).or_default().last_request = now;
        }

        let is_frequent = |count: &u64| count * ORDINARY_RATIO >= outcomes.requests.max(1);
        if outcomes[Symptom::Failed] > 0 || outcomes.symptoms.iter().any(is_frequent) {
            self.candidates.entry(rule.clone()).or_default().until = Some(now + SAMPLING_TIME);
        }

        if let Some(candidate) = self.candidates.get_mut(rule) {
            candidate.requests += outcomes.requests as f64;
            for (sum, count) in candidate.symptoms.iter_mut().zip(outcomes.symptoms) {
                *sum += count as f64;
            }
        }
    }
}

impl SamplingCandidate {
    /// The weighted number of requests with the rule's worst symptom. The first request is ignored,
    /// because among many rules a single bad request occurs by chance.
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

        // An examined rule is favoured, because it loses its samples when another rule replaces it.
        let lead = if self.is_examined { 2.0 } else { 1.0 };
        lead * weighted.fold(0.0, f64::max)
    }
}
