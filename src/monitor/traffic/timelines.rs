//! The requests of a rule or node in the last day, for the charts of the dashboard.
//!
//! All timelines share `MAX_INTERVALS`, so memory does not depend on the size of the fleet. A
//! timeline that exceeds its share merges two adjacent intervals. It prefers old intervals, and
//! avoids merging across the beginning or end of an incident. All times in this file are in units
//! of `STEP`.

use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{Outcomes, Symptom};
use tradewind_model::reports::summary::RuleSummary;
use tradewind_model::reports::traffic::{RuleTraffic, TargetCondition};
use tradewind_model::words;

use super::arrival::ReceivedSummary;
use super::window::STEP;

const RETENTION: u32 = 24 * 360;
/// The number of intervals that all timelines share. At 40 bytes each, they take 6 MB.
const MAX_INTERVALS: usize = 150_000;
/// The maximum number of intervals in one timeline, which is enough to keep every step of the last
/// eight minutes.
const MAX_PER_TIMELINE: usize = 400;
/// The minimum number of intervals in one timeline. It leaves room for an incident even with more
/// than 20,000 timelines.
const MIN_PER_TIMELINE: usize = 7;
/// The factor by which merging two intervals costs more if their outcomes differ completely.
const CONTRAST_WEIGHT: f32 = 1_000.0;

/// The rule or node to which a timeline belongs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimelineSubject {
    /// The requests of a rule, at all nodes.
    Rule(RuleId),
    /// All requests of a node.
    Node(NodeId),
}

words! {
    /// The outcome of a request, as charts show it.
    pub enum ChartOutcome {
        /// The request has none of the other outcomes.
        Served = "served",
        /// A target answered with a status 4xx.
        Rejected = "rejected",
        /// The node refused the request.
        Refused = "refused",
        /// The client left before the response head.
        Abandoned = "abandoned",
        /// The response had a 5xx status, or its body broke off.
        Failed = "failed",
    }
}

/// The stats of some consecutive steps.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Interval {
    from: u32,
    to: u32,
    /// Requests per second, in the order of `ChartOutcome`.
    rates: [f32; ChartOutcome::ALL.len()],
    /// The mean of the steps' median latencies, or 0 if no target has responded.
    pub p50_ms: f32,
    /// The highest 99th percentile latency among the steps.
    pub p99_ms: f32,
    /// The highest number of targets that were down or ejected at one node.
    pub unusable_targets: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    closed: Vec<Interval>,
    open: Option<OpenStep>,
}

/// What was reported in the current step.
#[derive(Clone, Debug, Default)]
struct OpenStep {
    requests: [u64; ChartOutcome::ALL.len()],
    /// The latency histogram, which is only allocated once a target has responded.
    latencies: Option<Box<Latencies>>,
    unusable_targets: u32,
    /// The time that the summaries of a node cover. In a large fleet, one summary may span several
    /// steps.
    covered: Option<Duration>,
}

impl Timeline {
    /// Counts the requests of a node.
    pub(super) fn add_node(&mut self, arrival: &ReceivedSummary<'_>) {
        let counts = self.open.get_or_insert_default();
        counts.add_outcomes(&arrival.summary.total_outcomes());
        counts.add_latencies(&arrival.summary.latencies);
        // Use the rule with the most unusable targets. A sum could count a target twice, because a
        // summary does not show which targets the rules share.
        for (_, rule) in arrival.summary.traffic() {
            counts.note_unusable(rule);
        }
        *counts.covered.get_or_insert_default() += arrival.summary.window;
    }

    /// Counts the requests of a rule at one node.
    pub(super) fn add_rule(&mut self, report: &RuleSummary, arrival: &ReceivedSummary<'_>) {
        if let Some(rule) = &report.traffic {
            let counts = self.open.get_or_insert_default();
            for target in &rule.targets {
                counts.add_latencies(&target.latencies);
            }
            counts.note_unusable(rule);
            if arrival.summary.details.is_none() {
                counts.add_outcomes(&rule.requests.into());
            }
        }

        if let Some(rule) = &report.outcomes {
            let counts = self.open.get_or_insert_default();
            counts.add_outcomes(&rule.of_clients());
            if let Some(delegated) = &rule.delegated {
                counts.add_latencies(&delegated.latencies);
            }
        }
    }

    /// Closes `step`, and merges intervals until the timeline fits its share of `MAX_INTERVALS`.
    /// `timelines` is the total number of timelines.
    pub(super) fn close(&mut self, step: u32, timelines: usize) {
        if let Some(counts) = self.open.take() {
            self.closed.reserve_exact(1);
            self.closed.push(counts.interval(step, self.closed.last()));
        }
        self.closed.retain(|interval| interval.to + RETENTION > step);

        let limit = (MAX_INTERVALS / timelines.max(1)).clamp(MIN_PER_TIMELINE, MAX_PER_TIMELINE);
        while self.closed.len() > limit {
            merge_cheapest(&mut self.closed, step);
        }
        self.closed.shrink_to(limit + 1);
    }

    /// The step at which the last closed interval ends, or 0 if there is none.
    pub(super) fn end(&self) -> u32 {
        self.closed.last().map_or(0, |last| last.to)
    }

    /// Returns the stats of the steps `from..to`, if any. `open_step` is the step that has not been
    /// closed yet.
    pub(super) fn between(&self, from: u32, to: u32, open_step: Option<u32>) -> Option<Interval> {
        let open = self
            .open
            .as_ref()
            .zip(open_step)
            .map(|(counts, step)| counts.interval(step, self.closed.last()));
        let within = self.closed.iter().chain(&open).filter(|it| it.from < to && from < it.to);
        let parts = within.map(|it| Interval { from: it.from.max(from), to: it.to.min(to), ..*it });
        parts.reduce(|earlier, later| earlier.merged(&later))
    }
}

fn merge_cheapest(timeline: &mut Vec<Interval>, step: u32) {
    let costs = timeline.array_windows().map(|[earlier, later]| {
        let length = later.to - earlier.from;
        let age = step + 2 - later.to;
        length as f32 / age as f32 * (1.0 + CONTRAST_WEIGHT * earlier.difference(later))
    });

    if let Some((at, _)) = costs.enumerate().min_by(|one, other| one.1.total_cmp(&other.1)) {
        let later = timeline.remove(at + 1);
        timeline[at] = timeline[at].merged(&later);
    }
}

impl OpenStep {
    fn add_outcomes(&mut self, outcomes: &Outcomes) {
        let [rejected, refused, failed] =
            [Symptom::Rejected, Symptom::Refused, Symptom::Failed].map(|it| outcomes[it]);
        let served = [rejected, refused, failed]
            .into_iter()
            .fold(outcomes.answered().answered, u64::saturating_sub);

        let counts = [served, rejected, refused, outcomes.unanswered(), failed];
        for (sum, count) in self.requests.iter_mut().zip(counts) {
            *sum = sum.saturating_add(count);
        }
    }

    fn add_latencies(&mut self, latencies: &Latencies) {
        if latencies.count() > 0 {
            **self.latencies.get_or_insert_default() += latencies;
        }
    }

    fn note_unusable(&mut self, rule: &RuleTraffic) {
        // Include targets that are still used but only fail, because nodes never stop using a
        // rule's last target.
        let unusable = rule.targets.iter().filter(|it| match it.state {
            TargetCondition::Used => false,
            TargetCondition::Failing => it.attempts.succeeded == 0 && it.attempts.total() > 1,
            TargetCondition::Ejected | TargetCondition::Down => true,
        });
        self.unusable_targets = self.unusable_targets.max(unusable.count() as u32);
    }

    fn interval(&self, step: u32, previous: Option<&Interval>) -> Interval {
        let covered = self.covered.filter(|it| !it.is_zero()).unwrap_or(STEP);
        let earlier_steps = self.covered.map_or(0, |it| it.div_duration_f32(STEP) as u32);
        let quantile = |share| self.latencies.as_ref().and_then(|it| it.quantile(share));

        Interval {
            from: previous.map_or(step, |it| it.to.max(step.saturating_sub(earlier_steps))),
            to: step + 1,
            rates: self.requests.map(|count| count as f32 / covered.as_secs_f32()),
            p50_ms: quantile(0.5).unwrap_or(0.0) as f32,
            p99_ms: quantile(0.99).unwrap_or(0.0) as f32,
            unusable_targets: self.unusable_targets,
        }
    }
}

impl Interval {
    /// Extends `known` to the steps `from..to`. The added steps have no requests.
    pub(super) fn padded(known: Option<Interval>, from: u32, to: u32) -> Interval {
        let idle = Interval { from, to, ..Interval::default() };
        known.map_or(idle, |known| idle.merged(&known))
    }

    /// The requests per second with this outcome.
    pub fn rate(&self, outcome: ChartOutcome) -> f32 {
        self.rates[outcome as usize]
    }

    /// The requests per second over all outcomes.
    pub fn total_rate(&self) -> f32 {
        self.rates.iter().sum()
    }

    /// The share of the requests with this outcome, or `None` without requests.
    pub fn share(&self, outcome: ChartOutcome) -> Option<f32> {
        (self.total_rate() > 0.0).then(|| self.rate(outcome) / self.total_rate())
    }

    /// Merges two intervals. Steps in a gap between them are treated as having no requests.
    fn merged(&self, other: &Interval) -> Interval {
        let from = self.from.min(other.from);
        let to = self.to.max(other.to);
        let part = |it: &Interval| (it.to - it.from) as f32 / (to - from) as f32;
        let weight = |it: &Interval| if it.p50_ms > 0.0 { it.total_rate() * part(it) } else { 0.0 };
        let weights = (weight(self) + weight(other)).max(f32::MIN_POSITIVE);

        Interval {
            from,
            to,
            rates: ChartOutcome::ALL
                .map(|it| self.rate(it) * part(self) + other.rate(it) * part(other)),
            p50_ms: (self.p50_ms * weight(self) + other.p50_ms * weight(other)) / weights,
            p99_ms: self.p99_ms.max(other.p99_ms),
            unusable_targets: self.unusable_targets.max(other.unusable_targets),
        }
    }

    /// How much the outcomes of two intervals differ, from 0 to 1. The result is squared, so that
    /// random variation among few requests has little weight.
    fn difference(&self, other: &Interval) -> f32 {
        if self.unusable_targets != other.unusable_targets {
            return 1.0;
        }
        let shift = |outcome| Some((self.share(outcome)? - other.share(outcome)?).abs());
        ChartOutcome::ALL.into_iter().filter_map(shift).fold(0.0, f32::max).powi(2)
    }
}

#[cfg(test)]
#[path = "../tests/timelines.rs"]
mod tests;
