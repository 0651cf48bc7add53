//! What the clients of the fleet experience: a detector for each rule and node, the rejections of targets, and the
//! requests of the last seconds that got no response.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::reports::hedges::HedgeCounts;
use tradewind_model::reports::outcome_counts::{OutcomeSummary, Outcomes, Symptom};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::reports::traffic::{RuleTraffic, TrafficSummary, share};

use crate::detector::{Detector, Incident, Norm};

/// The symptoms that are watched for each rule. Refusals are watched with their reasons, in `refusals`.
const WATCHED: [(Symptom, Norm); 5] = [
    (Symptom::Failed, Norm::Rare),
    (Symptom::Rejected, Norm::Usual),
    (Symptom::Cancelled, Norm::Usual),
    (Symptom::Abandoned, Norm::Habit(0.2, 15)),
    (Symptom::AbandonedLate, Norm::Habit(0.02, 150)),
];

#[derive(Clone, Debug, Default)]
pub(crate) struct FleetOutcomes {
    pub(crate) rules: BTreeMap<RuleId, RuleWatch>,
    pub(crate) nodes: BTreeMap<NodeId, NodeWatch>,
    /// The rejections of each target, by its rule's version and its place.
    targets: BTreeMap<(RuleId, Version, u32), Rejections>,
    unanswered: VecDeque<(u64, Unanswered)>,
    pruned: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct RuleWatch {
    detectors: [Detector; WATCHED.len()],
    /// The statuses of the last failure and of the last rejection; 0 if they had none.
    pub(crate) failed_with: u16,
    pub(crate) rejected_with: u16,
    /// The late requests in each of the recent seconds that had any.
    hedges: BTreeMap<u64, HedgeCounts>,
}

#[derive(Clone, Debug)]
pub(crate) struct NodeWatch {
    pub(crate) failed: Detector,
    pub(crate) shed: Detector,
    /// The last summary's second, and its health checks that fail.
    heard: u64,
    failing_checks: Vec<(String, String)>,
}

/// The rejected share of the last ten or so requests of a target. Its norm is that of its siblings.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rejections {
    pub(crate) share: f64,
    /// The last second with a request, and the last one in which most were served.
    pub(crate) last: u64,
    pub(crate) served: u64,
    /// The rejections since then.
    pub(crate) count: f64,
}

/// Requests whose clients left before the response head.
#[derive(Clone, Debug, Default)]
pub struct Unanswered {
    /// By region of the nodes.
    pub regions: BTreeMap<String, u64>,
    /// By rule.
    pub rules: BTreeMap<RuleId, u64>,
    /// The requests of each rule that its targets rejected in the same time.
    pub rejected: BTreeMap<RuleId, u64>,
}

impl FleetOutcomes {
    /// Adds a summary. One without `outcomes` shows only the failures of its busiest rules.
    pub(super) fn add(
        &mut self,
        (node, region): (&NodeId, &str),
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        second: u64,
    ) {
        self.prune(second);
        self.add_node(node, summary, outcomes, second);
        for rule in outcomes.iter().flat_map(|all| &all.rules) {
            if let Some(watch) = self.add_rule(&rule.rule, &rule.outcomes, second) {
                if rule.outcomes[Symptom::Rejected] > 0 {
                    watch.rejected_with = rule.rejected_with;
                }
                if rule.hedges != HedgeCounts::default() {
                    watch.hedges.retain(|at, _| at + RECENT_SECONDS > second);
                    watch.hedges.entry(second).or_default().add(rule.hedges);
                }
            }
            if let Some(attempts) = summary.rules.iter().find(|it| it.rule == rule.rule) {
                self.add_targets(attempts, &rule.rejected_at, second);
            }
        }
        for rule in &summary.rules {
            if outcomes.is_none() {
                self.add_rule(&rule.rule, &rule.requests.into(), second);
            }
            if rule.requests.failed > 0
                && let Some(watch) = self.rules.get_mut(&rule.rule)
            {
                watch.failed_with = rule.failed_with;
            }
        }
        if let Some(outcomes) = outcomes {
            self.add_unanswered(region, outcomes, second);
        }
    }

    fn add_node(
        &mut self,
        node: &NodeId,
        summary: &TrafficSummary,
        outcomes: Option<&OutcomeSummary>,
        second: u64,
    ) {
        let total = outcomes.map_or(summary.total.into(), |it| it.total);
        let mut causes = summary.refusals.iter().flat_map(|refusals| &refusals.causes);
        let shed =
            causes.find(|it| it.reason.cause == RefusalCause::Overload).map_or(0, |it| it.requests);
        let new = Detector::new(Norm::Rare);
        let first =
            || NodeWatch { failed: new, shed: new, heard: second, failing_checks: Vec::new() };
        let watch = self.nodes.entry(node.clone()).or_insert_with(first);
        watch.failed.count(second, total.requests, total[Symptom::Failed].saturating_sub(shed));
        watch.shed.count(second, total.requests.saturating_sub(total[Symptom::Refused]), shed);
        watch.heard = second;
        watch.failing_checks = outcomes.map(|it| it.failing_checks.clone()).unwrap_or_default();
    }

    fn add_rule(
        &mut self,
        id: &RuleId,
        outcomes: &Outcomes,
        second: u64,
    ) -> Option<&mut RuleWatch> {
        let room = if outcomes[Symptom::Failed] > 0 { 2 * MAX_RULES } else { MAX_RULES };
        if self.rules.len() < room && !self.rules.contains_key(id) {
            let detectors = WATCHED.map(|(_, norm)| Detector::new(norm));
            self.rules.insert(
                id.clone(),
                RuleWatch { detectors, failed_with: 0, rejected_with: 0, hedges: BTreeMap::new() },
            );
        }
        let watch = self.rules.get_mut(id)?;
        for ((symptom, _), detector) in WATCHED.iter().zip(&mut watch.detectors) {
            // A scanner must not dilute a fault. Failures have no baseline, and for some services a 404 is
            // the usual answer.
            let counts_rejections = matches!(symptom, Symptom::Failed | Symptom::Rejected);
            let ignored = outcomes[Symptom::Refused]
                + if counts_rejections { 0 } else { outcomes[Symptom::Rejected] };
            detector.count(second, outcomes.requests.saturating_sub(ignored), outcomes[*symptom]);
        }
        Some(watch)
    }

    fn add_targets(&mut self, rule: &RuleTraffic, rejected_at: &[(u32, u64)], second: u64) {
        let Some(version) = rule.version else { return };
        for target in rule.targets.iter().filter(|it| it.attempts.succeeded > 0) {
            let key = (rule.rule.clone(), version, target.place);
            if self.targets.len() < MAX_TARGETS || self.targets.contains_key(&key) {
                let rejected = rejected_at.iter().find(|(place, _)| *place == target.place);
                let rejected = rejected.map_or(0, |(_, count)| *count);
                self.targets.entry(key).or_default().add(
                    target.attempts.succeeded,
                    rejected,
                    second,
                );
            }
        }
    }

    fn add_unanswered(&mut self, region: &str, outcomes: &OutcomeSummary, second: u64) {
        if self.unanswered.back().is_none_or(|(last, _)| *last < second) {
            self.unanswered.retain(|(at, _)| at + RECENT_SECONDS >= second);
            self.unanswered.push_back((second, Unanswered::default()));
        }
        let Some((_, sums)) = self.unanswered.back_mut() else { return };
        add_to(&mut sums.regions, &region.to_owned(), outcomes.total.unanswered());
        for rule in &outcomes.rules {
            add_to(&mut sums.rules, &rule.rule, rule.outcomes.unanswered());
            add_to(&mut sums.rejected, &rule.rule, rule.outcomes[Symptom::Rejected]);
        }
    }

    fn prune(&mut self, second: u64) {
        if second >= self.pruned + RECENT_SECONDS {
            self.pruned = second;
            let is_current =
                |detector: &Detector| detector.last_second() + RETENTION_SECONDS >= second;
            self.rules.retain(|_, watch| watch.detectors.iter().any(is_current));
            self.targets.retain(|_, target| target.last + RETENTION_SECONDS >= second);
            self.nodes.retain(|_, watch| watch.heard + RECENT_SECONDS >= second);
        }
    }

    /// The sums over these recent seconds.
    pub(super) fn unanswered(&self, seconds: Range<u64>) -> Unanswered {
        let mut sums = Unanswered::default();
        for (_, more) in self.unanswered.iter().filter(|(at, _)| seconds.contains(at)) {
            more.regions
                .iter()
                .for_each(|(region, count)| add_to(&mut sums.regions, region, *count));
            more.rules.iter().for_each(|(rule, count)| add_to(&mut sums.rules, rule, *count));
            more.rejected.iter().for_each(|(rule, count)| add_to(&mut sums.rejected, rule, *count));
        }
        sums
    }

    /// The rules that had such requests lately; some are repeated.
    pub(super) fn unanswered_rules(&self) -> impl Iterator<Item = &RuleId> {
        self.unanswered.iter().flat_map(|(_, sums)| sums.rules.keys())
    }

    /// The rejections at the targets of a rule, by their places.
    pub(crate) fn targets(
        &self,
        id: &RuleId,
        version: Version,
    ) -> impl Iterator<Item = (u32, &Rejections)> {
        let all = self.targets.range((id.clone(), version, 0)..=(id.clone(), version, u32::MAX));
        all.map(|((.., place), target)| (*place, target))
    }

    /// What the health checks of targets have got, by their URLs.
    pub(crate) fn failing_checks(&self) -> BTreeMap<&str, &str> {
        let all = self.nodes.values().flat_map(|watch| &watch.failing_checks);
        all.map(|(url, reason)| (url.as_str(), reason.as_str())).collect()
    }
}

impl Rejections {
    fn add(&mut self, requests: u64, rejected: u64, second: u64) {
        let gain = (requests as f64 * GAIN).min(MAX_GAIN);
        self.share += (share(rejected, requests).min(1.0) - self.share) * gain;
        (self.last, self.count) = (second, self.count + rejected as f64);
        if self.share < 0.5 {
            (self.served, self.count) = (second, 0.0);
        }
    }
}

impl RuleWatch {
    /// The late requests of the minute up to this second, if there were any.
    pub(super) fn hedges(&self, second: u64) -> Option<HedgeCounts> {
        let mut sums = HedgeCounts::default();
        let recent = self.hedges.iter().filter(|(at, _)| *at + RECENT_SECONDS > second);
        recent.for_each(|(_, counts)| sums.add(*counts));
        (sums != HedgeCounts::default()).then_some(sums)
    }

    /// What is going on in this second.
    pub(crate) fn incidents(&self, second: u64) -> impl Iterator<Item = (Symptom, Incident)> {
        let all = WATCHED.iter().zip(&self.detectors);
        all.filter_map(move |((symptom, _), detector)| Some((*symptom, detector.incident(second)?)))
    }
}

fn add_to<K: Ord + Clone>(sums: &mut BTreeMap<K, u64>, key: &K, count: u64) {
    if count > 0 && sums.len() < MAX_RULES {
        let sum = sums.entry(key.clone()).or_default();
        *sum = sum.saturating_add(count);
    }
}

/// A rule takes about 1 KB. As many rules again are watched once they fail.
const MAX_RULES: usize = 10_000;
const MAX_TARGETS: usize = 20_000;
/// The weight of one request and of one summary in the share of a target.
const GAIN: f64 = 0.1;
const MAX_GAIN: f64 = 0.3;
const RECENT_SECONDS: u64 = 60;
const RETENTION_SECONDS: u64 = 900;
