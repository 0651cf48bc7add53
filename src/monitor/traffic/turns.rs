//! Chooses the rules and targets that the summary of a node lists.
//!
//! Unhealthy rules come first, and the other rules take turns. A rule's request counts accumulate
//! until its turn, so good requests are reported as completely as bad ones. Meanwhile, its attempts
//! are reported by target.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::sync::Arc;

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{
    MAX_LISTED_TARGETS, OtherAttempts, RuleOutcomes, Symptom,
};
use tradewind_model::reports::refusal::RuleRefusals;
use tradewind_model::reports::summary::{RuleSummary, TrafficSummary};
use tradewind_model::reports::traffic::{Attempts, RuleTraffic, TargetCondition, TargetTraffic};
use tradewind_model::rule::target::TargetAddress;
use tradewind_replication::times::TIMES;

use super::medians::Median;

/// For how many summaries a rule keeps its precedence after an incident, so that its recovery is
/// reported too.
const PRIORITY_SUMMARIES: u64 = 10;
/// The head start, in summaries, that failing rules get over other unhealthy rules.
const FAILURE_LEAD: u64 = 5;
/// A rule is unhealthy once this many requests are slow or have another symptom, and they are at
/// least one in `ORDINARY_RATIO` requests. Fewer symptoms also occur in healthy traffic.
const MIN_SYMPTOMS: u64 = 3;
const ORDINARY_RATIO: u64 = 20;
/// How many requests one symptom is worth when the busiest rules are chosen.
const SYMPTOM_WEIGHT: u64 = 3;
/// The maximum number of pending targets, at about 500 bytes each. Attempts at further targets are
/// dropped until there is room again.
const MAX_TARGETS: usize = 20_000;

/// The traffic of a node that is waiting to be listed in a summary.
#[derive(Default)]
pub struct Turns {
    rules: BTreeMap<RuleId, PendingRule>,
    targets: BTreeMap<Arc<TargetAddress>, Box<PendingTarget>>,
    /// The requests that rules have accepted since the last summary.
    accepted: u64,
    /// The number of the next summary.
    number: u64,
}

/// What has happened at one rule since the last summary.
#[derive(Default)]
pub struct RuleUpdate {
    /// The outcomes of the rule's requests.
    pub outcomes: RuleOutcomes,
    /// The active version; none for an overlay without a rule.
    pub version: Option<Version>,
    /// The status of the last failure; 0 if there was none.
    pub failed_with: u16,
    /// The targets that the rule has used, or that are unhealthy.
    pub targets: Vec<(Arc<TargetAddress>, TargetTraffic)>,
}

struct PendingRule {
    id: RuleId,
    /// The accumulated traffic. Its `targets` and `rejected_at` cover only the last interval.
    news: RuleUpdate,
    refusals: Option<Box<RuleRefusals>>,
    slow: u64,
    median: Option<Median>,
    /// The number of the summary since which the rule has been waiting. `None` if there is nothing
    /// to report.
    since: Option<u64>,
    /// The number of the first summary in which the rule no longer has precedence.
    unhealthy_until: u64,
    heard: Moment,
}

#[derive(Default)]
struct PendingTarget {
    attempts: Attempts,
    latencies: Latencies,
    since: u64,
}

impl Turns {
    /// Adds the latest traffic of a rule. Call it once before each summary.
    pub fn add(&mut self, id: &RuleId, news: RuleUpdate, now: Moment) {
        self.accepted += news.outcomes.outcomes.accepted();
        self.rule(id, now).add(news, now);
    }

    /// Adds the refusals of a rule, which may no longer exist. The number of answered requests
    /// comes from `add` instead.
    pub fn add_refusals(&mut self, id: &RuleId, new: &RuleRefusals, now: Moment) {
        let sums = self.rule(id, now).refusals.get_or_insert_default();
        for refusals in &new.causes {
            refusals.add_to(&mut sums.causes);
        }
        sums.limited.merge(&new.limited);
    }

    /// Fills a summary that has no rules yet with up to `room` rules and half as many targets, most
    /// important first.
    pub fn fill(&mut self, room: usize, summary: &mut TrafficSummary, now: Moment) {
        // List the rules whose turn it is.
        let number = self.number;
        let mut waiting: Vec<_> = self.rules.values_mut().filter(|it| it.since.is_some()).collect();
        let mut further_entries = room;
        let mut unlisted = Vec::new();
        for rule in choose(&mut waiting, room, number) {
            summary.rules.push(rule.list(&mut further_entries));
            unlisted.append(&mut rule.take_targets());
        }

        // Report that rules are left out, and the total of accepted requests if the listed rules do
        // not add up to it.
        let listed: u64 = summary.outcomes().map(|(_, it)| it.outcomes.accepted()).sum();
        let details = summary.details.get_or_insert_default();
        details.has_waiting_rules = !waiting.is_empty();
        details.accepted = Some(take(&mut self.accepted)).filter(|accepted| *accepted != listed);

        // Report the remaining attempts by target, without their rules.
        for rule in waiting {
            unlisted.append(&mut rule.take_targets());
        }
        for (address, traffic) in unlisted {
            self.add_attempts(address, &traffic);
        }
        details.other_attempts = self.take_attempts(room / 2);

        // Advance to the next summary, and forget idle rules.
        self.number += 1;
        self.rules
            .retain(|_, it| it.since.is_some() || now.since(it.heard) < TIMES.traffic_retention);
    }

    fn rule(&mut self, id: &RuleId, now: Moment) -> &mut PendingRule {
        let rule = self.rules.entry(id.clone()).or_insert_with(|| PendingRule {
            id: id.clone(),
            news: RuleUpdate::default(),
            refusals: None,
            slow: 0,
            median: None,
            since: None,
            unhealthy_until: 0,
            heard: now,
        });

        rule.since.get_or_insert(self.number);
        rule.heard = now;
        rule
    }

    fn add_attempts(&mut self, address: Arc<TargetAddress>, new: &TargetTraffic) {
        let has_room = self.targets.len() < MAX_TARGETS || self.targets.contains_key(&address);
        if new.attempts.total() == 0 || !has_room {
            return;
        }

        let first = || Box::new(PendingTarget { since: self.number, ..PendingTarget::default() });
        let target = self.targets.entry(address).or_insert_with(first);
        target.attempts.add(new.attempts);
        target.latencies += &new.latencies;
    }

    fn take_attempts(&mut self, room: usize) -> Vec<OtherAttempts> {
        let mut waiting: Vec<_> = self.targets.iter().collect();
        let mut chosen =
            take_first(&mut waiting, room - room / 8, |(_, it)| Reverse(it.attempts.total()));
        chosen.extend(take_first(&mut waiting, room / 8, |(_, it)| it.since));

        let chosen: Vec<_> = chosen.into_iter().map(|(address, _)| address.clone()).collect();
        let listed = chosen.iter().filter_map(|address| {
            let PendingTarget { attempts, latencies, .. } = *self.targets.remove(address)?;
            Some(OtherAttempts { url: address.to_string(), attempts, latencies })
        });
        listed.collect()
    }
}

impl PendingRule {
    fn add(&mut self, new: RuleUpdate, now: Moment) {
        let mut latencies = Latencies::default();
        for (_, target) in &new.targets {
            latencies += &target.latencies;
        }
        if let Some(last_ms) = latencies.quantile(0.5) {
            self.slow += self.median.map_or(0, |it| latencies.above(it.noticed_from_ms()));
            self.median =
                Some(Median::after(self.median.as_ref(), last_ms, latencies.count() as f64, now));
        }

        let earlier = replace(&mut self.news, new);
        self.news.outcomes.add_earlier(&earlier.outcomes);
        if self.news.failed_with == 0 {
            self.news.failed_with = earlier.failed_with;
        }
    }

    fn requests(&self) -> u64 {
        self.news.outcomes.outcomes.requests
    }

    fn symptoms(&self) -> u64 {
        let unmatched = self.refusals.as_ref().map_or(0, |it| it.unmatched());
        self.news.outcomes.outcomes.symptoms.iter().sum::<u64>() + self.slow + unmatched
    }

    fn fails(&self) -> bool {
        self.news.outcomes.outcomes[Symptom::Failed] > 0
            || self.news.targets.iter().any(|(_, it)| it.state != TargetCondition::Used)
    }

    fn has_errors(&self) -> bool {
        self.fails() || self.symptoms() >= MIN_SYMPTOMS.max(self.requests() / ORDINARY_RATIO)
    }

    /// Takes the rule's pending traffic as an entry of a summary. Its unhealthy targets may need
    /// further entries on the wire, of which `further_entries` are left.
    fn list(&mut self, further_entries: &mut usize) -> RuleSummary {
        let outcomes = take(&mut self.news.outcomes);
        let requests = outcomes.outcomes.answered();
        self.since = None;
        self.slow = 0;

        let mut entry = RuleSummary::new(self.id.clone());
        entry.outcomes = (outcomes != RuleOutcomes::default()).then_some(outcomes);
        if let Some(mut refusals) = self.refusals.take() {
            refusals.answered = requests.answered;
            refusals.causes.sort_by_key(|it| Reverse(it.requests));
            entry.refusals = Some(*refusals);
        }

        // List all unhealthy targets first, then the busiest.
        let pending = &mut self.news.targets;
        pending.sort_by_key(|(_, it)| {
            (it.state == TargetCondition::Used, Reverse(it.attempts.total()))
        });
        let unhealthy = pending.partition_point(|(_, it)| it.state != TargetCondition::Used);
        let room = MAX_LISTED_TARGETS * (1 + *further_entries);
        let listed = unhealthy.clamp(MAX_LISTED_TARGETS, room).min(pending.len());
        *further_entries -= listed.saturating_sub(1) / MAX_LISTED_TARGETS;

        let targets: Vec<_> = pending.drain(..listed).map(|(_, traffic)| traffic).collect();
        if requests.answered > 0 || !targets.is_empty() {
            let (version, failed_with) = (self.news.version, take(&mut self.news.failed_with));
            entry.traffic = Some(RuleTraffic { version, requests, failed_with, targets });
        }
        entry
    }

    fn take_targets(&mut self) -> Vec<(Arc<TargetAddress>, TargetTraffic)> {
        self.news.outcomes.rejected_at.clear();
        take(&mut self.news.targets)
    }
}

/// Removes the rules for the next summary from `waiting`, and returns them. Unhealthy rules get up
/// to three quarters of `room`, the longest-waiting rules get an eighth, and the busiest rules get
/// the rest.
fn choose<'a>(
    waiting: &mut Vec<&'a mut PendingRule>,
    room: usize,
    number: u64,
) -> Vec<&'a mut PendingRule> {
    for rule in waiting.iter_mut().filter(|it| it.has_errors()) {
        rule.unhealthy_until = number + PRIORITY_SUMMARIES;
    }

    // Take the unhealthy rules that have waited longest, with a head start for failing ones.
    let mut unhealthy: Vec<_> = waiting.extract_if(.., |it| number < it.unhealthy_until).collect();
    let mut chosen = take_first(&mut unhealthy, room * 3 / 4, |it| {
        let delay = if it.fails() { 0 } else { FAILURE_LEAD };
        (
            it.since.map(|since| since + delay),
            Reverse((it.news.outcomes.outcomes[Symptom::Failed], it.symptoms())),
        )
    });
    waiting.append(&mut unhealthy);

    // Add the busiest rules.
    let for_busiest = room - room / 8 - chosen.len();
    chosen.extend(take_first(waiting, for_busiest, |it| {
        (Reverse(it.requests() + SYMPTOM_WEIGHT * it.symptoms()), it.since)
    }));

    // Fill the rest with the rules that have waited longest.
    chosen.extend(take_first(waiting, room / 8, |it| it.since));
    chosen
}

/// Removes the `count` items with the lowest keys, and returns them in order.
fn take_first<T, K: Copy + Ord>(items: &mut Vec<T>, count: usize, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut keyed: Vec<(K, T)> = items.drain(..).map(|item| (key(&item), item)).collect();
    if count < keyed.len() {
        keyed.select_nth_unstable_by_key(count, |(key, _)| *key);
        items.extend(keyed.drain(count..).map(|(_, item)| item));
    }

    keyed.sort_by_key(|(key, _)| *key);
    keyed.into_iter().map(|(_, item)| item).collect()
}

#[cfg(test)]
mod tests;
