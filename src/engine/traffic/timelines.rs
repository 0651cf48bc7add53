//! The requests of each rule and each node in the last day, for the charts of the dashboard.
//!
//! All timelines share `MAX_INTERVALS`, so memory does not depend on the size of the fleet. A timeline that
//! exceeds its share merges two adjacent intervals: preferably old ones, and not those between which an
//! incident begins or ends.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{OutcomeSummary, Outcomes, Symptom};
use tradewind_model::reports::traffic::{RuleTraffic, TargetCondition, TrafficSummary};
use tradewind_model::words;

/// The shortest interval. All times in this file are numbers of such steps.
pub const STEP: Duration = Duration::from_secs(10);
const RETENTION: u32 = 24 * 360;
/// An interval takes 40 bytes, so all together take 6 MB.
const MAX_INTERVALS: usize = 150_000;
/// With so many, a timeline keeps every step of the last eight minutes.
const MAX_PER_TIMELINE: usize = 400;
const MAX_TIMELINES: usize = 20_000;
/// Intervals whose outcomes differ completely are merged as late as alike ones that are this much longer.
const CONTRAST: f32 = 1_000.0;

/// Whose requests a timeline has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// Those that a rule has taken, at all nodes.
    Rule(RuleId),
    /// All requests of a node.
    Node(NodeId),
}

words! {
    /// What became of a request.
    pub enum ChartOutcome {
        /// None of the following.
        Served = "served",
        /// A target answered with a status 4xx.
        Rejected = "rejected",
        /// The node turned it away.
        Refused = "refused",
        /// The client left before the response head.
        Abandoned = "abandoned",
        /// A status 5xx, or a body that broke off.
        Failed = "failed",
    }
}

/// The figures of some consecutive steps.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Interval {
    from: u32,
    to: u32,
    /// Requests a second, in the order of `ChartOutcome`.
    rates: [f32; ChartOutcome::ALL.len()],
    /// The mean of the medians of its steps; 0 if no target has responded.
    pub p50_ms: f32,
    /// The highest one of its steps.
    pub p99_ms: f32,
    /// The most targets that were down or ejected at one node.
    pub unusable_targets: u32,
}

/// The timelines of all rules with requests, and of all nodes.
#[derive(Clone, Debug, Default)]
pub struct Timelines {
    closed: BTreeMap<Subject, Vec<Interval>>,
    open: BTreeMap<Subject, Counts>,
    /// The step that `open` is about.
    step: u32,
    first_step: Option<u32>,
}

/// What was reported in the current step.
#[derive(Clone, Debug, Default)]
struct Counts {
    requests: [u64; ChartOutcome::ALL.len()],
    /// Rules without responses of targets need none.
    latencies: Option<Box<Latencies>>,
    unusable_targets: u32,
    /// The time that the summaries of a node cover. In a large fleet, one of them may span several steps.
    covered: Option<Duration>,
}

impl Timelines {
    /// Adds a summary that arrives in this step.
    pub(super) fn add(
        &mut self,
        node: &NodeId,
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        step: u32,
    ) {
        if step > self.step {
            self.close();
            self.step = step;
        }
        self.first_step.get_or_insert(step);
        if let Some(counts) = self.counts(Subject::Node(node.clone())) {
            counts.add_outcomes(&outcomes.map_or(summary.total.into(), |it| it.total));
            counts.add_latencies(&summary.latencies);
            // Rules can share a target, and a summary does not say which.
            summary.rules.iter().for_each(|rule| counts.note_unusable(rule));
            *counts.covered.get_or_insert_default() += summary.window;
        }
        for rule in &summary.rules {
            let Some(counts) = self.counts(Subject::Rule(rule.rule.clone())) else { continue };
            rule.targets.iter().for_each(|target| counts.add_latencies(&target.latencies));
            counts.note_unusable(rule);
            if outcomes.is_none() {
                counts.add_outcomes(&rule.requests.into());
            }
        }
        for rule in outcomes.iter().flat_map(|all| &all.rules) {
            if let Some(counts) = self.counts(Subject::Rule(rule.rule.clone())) {
                counts.add_outcomes(&rule.outcomes);
            }
        }
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        let subject = Subject::Node(node.clone());
        self.closed.remove(&subject);
        self.open.remove(&subject);
    }

    /// `count` intervals of `length` steps, the last of which ends at the step `end`. An interval is none
    /// where nothing is known: before the first summary, and while a node sent none.
    pub fn series(
        &self,
        subject: &Subject,
        end: u32,
        length: u32,
        count: u32,
    ) -> Vec<Option<Interval>> {
        let mut kept = self.closed.get(subject).cloned().unwrap_or_default();
        let open = self.open.get(subject).filter(|_| self.step < end);
        kept.extend(open.map(|counts| counts.interval(self.step, kept.last())));
        let sample = |back: u32| {
            let to = end.checked_sub(back * length)?;
            let from = to.saturating_sub(length).max(self.first_step?);
            let within = kept.iter().filter(|it| it.from < to && from < it.to);
            let parts =
                within.map(|it| Interval { from: it.from.max(from), to: it.to.min(to), ..*it });
            let known = parts.reduce(|earlier, later| earlier.merged(&later));
            match subject {
                Subject::Node(_) => known,
                // Summaries leave out the rules without requests.
                Subject::Rule(_) => (from < to).then(|| {
                    let idle = Interval { from, to, ..Interval::default() };
                    known.map_or(idle, |known| idle.merged(&known))
                }),
            }
        };
        (0..count).rev().map(sample).collect()
    }

    fn counts(&mut self, subject: Subject) -> Option<&mut Counts> {
        let has_room = self.open.len() < MAX_TIMELINES || self.open.contains_key(&subject);
        has_room.then(|| self.open.entry(subject).or_default())
    }

    /// Ends the current step, and brings all timelines back within their limits.
    fn close(&mut self) {
        let step = self.step;
        for (subject, counts) in std::mem::take(&mut self.open) {
            let timeline = self.closed.entry(subject).or_default();
            timeline.reserve_exact(1);
            timeline.push(counts.interval(step, timeline.last()));
        }
        let end = |timeline: &Vec<Interval>| timeline.last().map_or(0, |last| last.to);
        let mut ends: Vec<u32> = self.closed.values().map(end).collect();
        ends.sort_unstable_by(|one, other| other.cmp(one));
        // If there are too many, those go that have been silent for the longest time.
        let evicted = ends.get(MAX_TIMELINES).copied().unwrap_or(0);
        self.closed.retain(|_, timeline| {
            timeline.retain(|interval| interval.to + RETENTION > step);
            end(timeline) > evicted
        });
        let limit = (MAX_INTERVALS / self.closed.len().max(1)).min(MAX_PER_TIMELINE);
        for timeline in self.closed.values_mut() {
            while timeline.len() > limit {
                merge_cheapest(timeline, step);
            }
            timeline.shrink_to(limit + 1);
        }
    }
}

fn merge_cheapest(timeline: &mut Vec<Interval>, step: u32) {
    let costs = timeline.windows(2).map(|pair| {
        let (length, age) = (pair[1].to - pair[0].from, step + 2 - pair[1].to);
        length as f32 / age as f32 * (1.0 + CONTRAST * pair[0].difference(&pair[1]))
    });
    if let Some((at, _)) = costs.enumerate().min_by(|one, other| one.1.total_cmp(&other.1)) {
        let later = timeline.remove(at + 1);
        timeline[at] = timeline[at].merged(&later);
    }
}

impl Counts {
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
        // Nodes keep using the last target of a rule, even if it only fails.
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
    /// Requests a second with this outcome.
    pub fn rate(&self, outcome: ChartOutcome) -> f32 {
        self.rates[outcome as usize]
    }

    /// All requests a second.
    pub fn total_rate(&self) -> f32 {
        self.rates.iter().sum()
    }

    /// The share of the requests with this outcome; none without requests.
    pub fn share(&self, outcome: ChartOutcome) -> Option<f32> {
        (self.total_rate() > 0.0).then(|| self.rate(outcome) / self.total_rate())
    }

    /// Both as one, without requests in the steps that neither covers.
    fn merged(&self, other: &Interval) -> Interval {
        let (from, to) = (self.from.min(other.from), self.to.max(other.to));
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

    /// From 0 for the same outcomes to 1. It is squared, so that chance in few requests hardly counts.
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
