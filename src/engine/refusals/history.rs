//! How many requests each rule has served and refused in the last hour, at all nodes together.
//!
//! A rule has at most `STEPS_MAX` steps, about 4 KB. The newest ones cover a second each. Older ones
//! are merged where their refused shares differ least, so the moment of a sudden change stays exact.
//! Times are the seconds in which summaries arrived.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::clients::{ClientSample, ClientSet};
use tradewind_model::reports::outcome_counts::OutcomeSummary;
use tradewind_model::reports::refusal::{RefusalReason, Refusals, RuleRefusals};
use tradewind_model::reports::traffic::TrafficSummary;

use super::figures::without_refusals;
use crate::detector::Detector;

/// Rules with a history. Rules with refusals may take a further fifth.
const RULES_MAX: usize = 5_000;
/// An hour after a commit, and the time before it.
const RETENTION_SECONDS: u64 = 4_200;
const STEPS_MAX: usize = 96;
/// The newest steps are not merged, and their reasons and clients are known.
const DETAILED_STEPS: usize = 30;
/// The longest step. Even steps of half this length leave two that can be merged.
const STEP_SECONDS_MAX: u64 = 150;
/// The reasons of one rule in one second.
const REASONS_MAX: usize = 16;
/// What is recent is measured in requests, so that a quiet rule is judged like a busy one: the
/// newest steps, until there are this many of them with this many requests.
const RECENT_STEPS: usize = 5;
const RECENT_REQUESTS: f64 = 20.0;
const RECENT_SECONDS_MAX: u64 = 1_200;
/// Refusals have ended after this time without one, plus this many of the usual gaps between requests.
const SILENCE_SECONDS: u64 = 10;
const SILENCE_GAPS: u64 = 8;

/// The histories of all rules with requests.
#[derive(Clone, Debug, Default)]
pub struct RefusalHistory {
    rules: BTreeMap<RuleId, RuleHistory>,
    pruned: u64,
}

/// The history of one rule.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleHistory {
    /// The oldest first. Seconds without requests have no step.
    steps: VecDeque<Step>,
    details: VecDeque<Detail>,
    /// The seconds that the last summary covered, rounded up.
    pub(crate) summary_seconds: u64,
    /// Refusals that a node counted one summary earlier than their requests. Those requests must not
    /// pass for served ones when they arrive.
    early_refusals: u64,
    pub(crate) detector: Detector,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    first: u64,
    last: u64,
    requests: f64,
    refused: f64,
    /// The sum over its seconds of the squared number of served requests, once it is merged.
    squares: Option<f64>,
}

/// The refusals and the rate-limited clients of one second.
#[derive(Clone, Debug)]
struct Detail {
    second: u64,
    causes: Vec<Refusals>,
    limited: ClientSample,
}

/// The requests of a rule in some time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Period {
    pub(crate) seconds: f64,
    pub(crate) requests: f64,
    pub(crate) refused: f64,
    squares: f64,
}

/// Refusals for one reason that are going on.
#[derive(Clone, Debug)]
pub(crate) struct Ongoing {
    /// All recent requests of the rule.
    pub(crate) recent: Period,
    /// Those refused for this reason.
    pub(crate) refused: f64,
    /// The seconds in which that happened.
    pub(crate) active_seconds: usize,
    pub(crate) clients: ClientSet,
    /// The clients that rate limits have checked.
    pub(crate) limited: ClientSample,
}

impl RefusalHistory {
    /// Adds a summary that has arrived in this second.
    pub(crate) fn add(
        &mut self,
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        second: u64,
    ) {
        let Some(refusals) = &summary.refusals else { return };
        if second >= self.pruned + STEP_SECONDS_MAX {
            self.pruned = second;
            let is_current = |step: &Step| step.last + RETENTION_SECONDS >= second;
            self.rules.retain(|_, history| history.steps.back().is_some_and(is_current));
        }
        let summary_seconds = (summary.window.as_secs_f64().round() as u64).max(1);
        for rule in &refusals.rules {
            if let Some(history) = self.rule_mut(&rule.rule, RULES_MAX + RULES_MAX / 5) {
                history.summary_seconds = summary_seconds;
                history.count(second, rule.answered + rule.unmatched(), rule.refused());
                history.add_detail(second, rule);
            }
        }
        // A long poll that its client has ended was let in, too.
        let left = outcomes
            .iter()
            .flat_map(|all| &all.rules)
            .map(|it| (&it.rule, it.outcomes.unanswered()));
        for (rule, admitted) in
            without_refusals(summary, refusals).chain(left.filter(|(_, count)| *count > 0))
        {
            if let Some(history) = self.rule_mut(rule, RULES_MAX) {
                history.count(second, admitted, 0);
            }
        }
    }

    /// Each rule with each reason for which it had refusals lately.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = (&RuleId, &RuleHistory, &RefusalReason)> {
        self.rules.iter().flat_map(|(rule, history)| {
            let causes = history.details.iter().flat_map(|detail| &detail.causes);
            let mut reasons: Vec<&RefusalReason> = causes.map(|one| &one.reason).collect();
            reasons.sort();
            reasons.dedup();
            reasons.into_iter().map(move |reason| (rule, history, reason))
        })
    }

    fn rule_mut(&mut self, rule: &RuleId, rules_max: usize) -> Option<&mut RuleHistory> {
        if self.rules.len() >= rules_max {
            return self.rules.get_mut(rule);
        }
        Some(self.rules.entry(rule.clone()).or_default())
    }
}

impl RuleHistory {
    /// The refusals for this reason among the most recent requests within these seconds; none if
    /// they have ended.
    pub(crate) fn ongoing(&self, reason: &RefusalReason, within: Range<u64>) -> Option<Ongoing> {
        self.ongoing_among(RECENT_REQUESTS, reason, within)
    }

    /// The same among this many requests, as far as their reasons are known.
    pub(crate) fn ongoing_among(
        &self,
        enough: f64,
        reason: &RefusalReason,
        within: Range<u64>,
    ) -> Option<Ongoing> {
        let now = within.end;
        let oldest = now.saturating_sub(RECENT_SECONDS_MAX);
        let from = within.start.max(oldest);
        let newest = self.steps.iter().rev().take(DETAILED_STEPS);
        let (mut seconds, mut requests) = (Vec::new(), 0.0);
        for step in newest.filter(|step| (from..now).contains(&step.first)) {
            seconds.push(step.first);
            requests += step.requests;
            if seconds.len() >= RECENT_STEPS && requests >= enough {
                break;
            }
        }
        let (last, first) = (*seconds.first()?, *seconds.last()?);
        let mut ongoing = Ongoing {
            recent: self.period(first..now),
            refused: 0.0,
            active_seconds: 0,
            clients: ClientSet::default(),
            limited: ClientSample::default(),
        };
        let mut last_refusal = None;
        // Clients that were admitted before a change are part of the sample, because a few seconds
        // have all of the busiest clients, but few of the others.
        for detail in self.details.iter().filter(|detail| (oldest..now).contains(&detail.second)) {
            ongoing.limited.merge(&detail.limited);
            let refusals = detail.causes.iter().find(|one| one.reason == *reason);
            let Some(refusals) = refusals.filter(|_| detail.second >= first) else { continue };
            ongoing.refused += refusals.requests as f64;
            ongoing.active_seconds += 1;
            ongoing.clients.merge(refusals.clients);
            last_refusal = Some(detail.second);
        }
        let gap = (last - first) / (seconds.len() as u64 - 1).max(1);
        (now - last_refusal? <= SILENCE_SECONDS + SILENCE_GAPS * gap).then_some(ongoing)
    }

    /// The requests of these seconds, which begin no earlier than the history. A step that is partly
    /// inside counts in proportion.
    pub(crate) fn period(&self, seconds: Range<u64>) -> Period {
        let start = self.steps.front().map_or(seconds.end, |step| step.first).max(seconds.start);
        let mut period =
            Period { seconds: seconds.end.saturating_sub(start) as f64, ..Period::default() };
        for step in &self.steps {
            let inside = (step.last + 1).min(seconds.end).saturating_sub(step.first.max(start));
            let part = inside as f64 / (step.last + 1 - step.first) as f64;
            period.requests += part * step.requests;
            period.refused += part * step.refused;
            period.squares += part * step.squares();
        }
        period
    }

    /// The second from which on the refused share has been above `threshold`, as a CUSUM test finds
    /// it: the start of the period up to now with the largest excess of refusals.
    pub(crate) fn onset(&self, within: Range<u64>, threshold: f64) -> u64 {
        let is_within = |step: &&Step| step.last >= within.start && step.first < within.end;
        let (mut excess, mut largest, mut onset) = (0.0, 0.0, within.end);
        for step in self.steps.iter().rev().filter(is_within) {
            excess += step.refused - threshold * step.requests;
            if excess > largest {
                largest = excess;
                onset = step.first.max(within.start);
            }
        }
        onset
    }

    fn count(&mut self, second: u64, requests: u64, refused: u64) {
        if self.steps.back().is_none_or(|step| step.last < second) {
            self.make_room(second);
            let step =
                Step { first: second, last: second, requests: 0.0, refused: 0.0, squares: None };
            self.steps.push_back(step);
        }
        let unpaired = self.early_refusals.saturating_add(refused);
        let served = requests.saturating_sub(unpaired);
        self.detector.count(second, served + refused, refused);
        self.early_refusals = unpaired.saturating_sub(requests);
        if let Some(step) = self.steps.back_mut() {
            step.requests += (served + refused) as f64;
            step.refused += refused as f64;
        }
    }

    fn add_detail(&mut self, second: u64, rule: &RuleRefusals) {
        if self.details.back().is_none_or(|detail| detail.second < second) {
            if self.details.len() == DETAILED_STEPS {
                self.details.pop_front();
            }
            let limited = ClientSample::default();
            self.details.push_back(Detail { second, causes: Vec::new(), limited });
        }
        if let Some(detail) = self.details.back_mut() {
            detail.limited.merge(&rule.limited);
            rule.causes.iter().for_each(|refusals| refusals.add_to(&mut detail.causes));
            detail.causes.truncate(REASONS_MAX);
        }
    }

    fn make_room(&mut self, second: u64) {
        while self.steps.front().is_some_and(|step| step.last + RETENTION_SECONDS < second) {
            self.steps.pop_front();
        }
        if self.steps.len() < STEPS_MAX {
            return;
        }
        let costs = (1..STEPS_MAX - DETAILED_STEPS)
            .filter_map(|at| Some((at, self.steps[at - 1].merging_cost(&self.steps[at])?)));
        match costs.min_by(|one, other| one.1.total_cmp(&other.1)) {
            Some((at, _)) => {
                self.steps[at - 1] = self.steps[at - 1].merged(&self.steps[at]);
                self.steps.remove(at);
            }
            None => _ = self.steps.pop_front(),
        }
    }
}

impl Step {
    fn squares(&self) -> f64 {
        self.squares.unwrap_or((self.requests - self.refused).powi(2))
    }

    /// How much is lost by merging with the next step (Ward's criterion); none if that is too long.
    fn merging_cost(&self, next: &Step) -> Option<f64> {
        let share = |step: &Step| step.refused / step.requests.max(1.0);
        let weight = self.requests * next.requests / (self.requests + next.requests).max(1.0);
        let cost = weight * (share(self) - share(next)).powi(2);
        (next.last - self.first < STEP_SECONDS_MAX).then_some(cost)
    }

    fn merged(&self, next: &Step) -> Step {
        Step {
            first: self.first,
            last: next.last,
            requests: self.requests + next.requests,
            refused: self.refused + next.refused,
            squares: Some(self.squares() + next.squares()),
        }
    }
}

impl Period {
    /// The requests that were not refused.
    pub(crate) fn served(&self) -> f64 {
        self.requests - self.refused
    }

    /// Served requests per second.
    pub(crate) fn served_rate(&self) -> f64 {
        self.served() / self.seconds.max(1.0)
    }

    pub(crate) fn refused_share(&self) -> f64 {
        if self.requests > 0.0 { self.refused / self.requests } else { 0.0 }
    }

    /// The variance of the served requests per second, divided by their mean. It is 1 for independent
    /// requests, and about the size of a burst for requests that come in bursts.
    pub(crate) fn dispersion(&self) -> f64 {
        (self.squares / self.served().max(1.0) - self.served_rate()).max(1.0)
    }
}

impl Ongoing {
    /// The share of the rule's recent requests that is refused for this reason.
    pub(crate) fn share(&self) -> f64 {
        (self.refused / self.recent.requests.max(1.0)).min(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_follows_its_refusal_is_not_served() {
        let mut history = RuleHistory::default();
        history.count(1, 19, 20);
        history.count(2, 21, 20);
        history.count(3, 21, 20);
        assert_eq!([1..3, 1..4].map(|seconds| history.period(seconds).served()), [0.0, 1.0]);
    }

    #[test]
    fn a_history_stays_small_and_keeps_the_second_of_a_change() {
        let mut history = RuleHistory::default();
        for second in 0..10_000 {
            history.count(second, 100, if second < 6_543 { second % 11 } else { 40 + second % 11 });
            assert!(history.steps.len() <= STEPS_MAX);
        }
        assert_eq!(history.onset(6_000..10_000, 0.25), 6_543);
        let before = history.period(6_000..6_543);
        assert!((before.served_rate() - 95.0).abs() < 0.5, "{before:?}");
        assert!(history.period(0..5_000).requests < 1.0, "older requests are forgotten");
    }
}
