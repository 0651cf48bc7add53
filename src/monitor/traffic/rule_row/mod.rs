//! Everything that is known about the recent traffic of one rule or site.

mod stalled_fetches;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{DelegatedTraffic, Outcomes, RuleOutcomes, Symptom};
use tradewind_model::reports::refusal::SiteRequests;
use tradewind_model::reports::rule_counts::{RuleCounter, RuleCounts};
use tradewind_model::reports::summary::{BalanceChange, RuleSummary};
use tradewind_model::reports::traffic::{Requests, RuleTraffic, TargetCondition, TargetTraffic};

use self::stalled_fetches::StalledFetches;
use super::arrival::{ReceivedSummary, RegionIndex};
use super::cache_stats::RuleCacheSums;
use super::cookie_stats::CookieSums;
use super::flows::{FlowCounts, Flows};
use super::rule_target::{RuleTarget, RuleTargetKey};
use super::rule_watch::RuleWatch;
use super::window::{Recent, SlidingWindow, recent_seconds, step};
use crate::detector::{Detector, Norm, second};
use crate::refusals::changes::BLAME_PERIOD;
use crate::refusals::history::RuleHistory;
use crate::refusals::stats::RefusedShare;

/// The maximum number of targets across all versions of one rule. Failing targets are kept up to
/// twice this limit.
const MAX_TARGETS: usize = 4_096;
/// How many changes in the load balancing of one rule are kept, over all nodes.
const MAX_BALANCE_CHANGES: usize = 16;
/// A run of overflowing requests ends after this time without one.
const MAX_OVERFLOW_GAP: Duration = Duration::from_mins(1);

#[derive(Clone, Debug, Default)]
pub(crate) struct RuleRow {
    /// The rule's detectors. `None` before its first request.
    pub(crate) watch: Option<Box<RuleWatch>>,
    pub(crate) refusals: RuleHistory,
    /// The rule's targets, sorted by version and index.
    pub(crate) targets: Vec<RuleTarget>,
    pub(crate) seconds: Recent<RuleSecond>,
    pub(super) site: Recent<SiteRequests>,
    pub(super) cache: Recent<RuleCacheSums>,
    pub(crate) stalled_fetches: StalledFetches,
    /// The cookie stats of the last minute, which is long enough to try a page in a browser and
    /// then run `check`.
    pub(super) cookies: SlidingWindow<CookieSums, 5>,
    /// The event counts for each second of the last minute.
    pub(super) events: SlidingWindow<RuleCounts, 59>,
    /// The first and the last report of the latest run of overflowing requests.
    overflow: Option<(Moment, Moment)>,
    /// The last changes in the rule's load balancing, in the order in which they were reported.
    pub(super) balance_changes: VecDeque<(NodeId, BalanceChange)>,
    pub(super) heard: u64,
}

/// What all nodes have reported of a rule in one second.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleSecond {
    /// The rule's requests. `None` if no summary listed the rule's traffic.
    pub(crate) requests: Option<Requests>,
    failed_with: u16,
    pub(super) unanswered: u64,
    pub(super) rejected: u64,
    pub(super) refused: RefusedShare,
    flows: Flows<FlowKey>,
    delegated: Option<Box<DelegatedTraffic>>,
    /// For each node, the number of requests and the counts of `Symptom::UNSUCCESSFUL`. This takes
    /// a third of the memory of a full `Outcomes`.
    origins: Vec<(NodeId, [u32; 1 + Symptom::UNSUCCESSFUL.len()])>,
}

/// Identifies the traffic from the nodes of one region to one target of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FlowKey {
    pub(super) region: RegionIndex,
    pub(super) version: Option<Version>,
    pub(super) number: u32,
}

/// The requests of one rule at all nodes.
#[derive(Clone, Debug, Default)]
pub struct RuleSums {
    /// The request counts.
    pub requests: Requests,
    /// The status of the last failure, or 0 if there was none.
    pub failed_with: u16,
    /// The times to the response head.
    pub latencies: Latencies,
    /// The requests that internal rules have served. In `requests`, they count as good.
    delegated: Option<Box<DelegatedTraffic>>,
}

impl RuleSums {
    /// The requests and latencies that the rule's clients have seen, whichever rule has served them.
    pub fn of_clients(&self) -> (Requests, Latencies) {
        let (mut requests, mut latencies) = (self.requests, self.latencies);
        if let Some(delegated) = &self.delegated {
            requests.answered = requests.answered.saturating_sub(delegated.outcomes.unanswered());
            requests.failed = requests.failed.saturating_add(delegated.outcomes[Symptom::Failed]);
            latencies += &delegated.latencies;
        }
        (requests, latencies)
    }
}

impl RuleRow {
    pub(super) fn add(&mut self, report: &RuleSummary, arrival: &ReceivedSummary<'_>) {
        let second = arrival.second;
        self.heard = second;

        if let Some(outcomes) = &report.outcomes {
            self.add_outcomes(outcomes, arrival);
        }
        if let Some(traffic) = &report.traffic {
            self.add_traffic(traffic, arrival);
            self.add_targets(&report.id, traffic, report.outcomes.as_ref(), arrival);
        }
        if let Some(locations) = &report.fault_locations
            && let Some(watch) = &mut self.watch
        {
            watch.locator.record_locations(arrival.node, locations, second);
        }

        // If the refusals did not fit into the message, all requests would look served.
        if arrival.summary.refusals.is_some() {
            self.add_refusals(report, arrival);
        }
        if let Some(requests) = report.site {
            self.site.at(second).add(requests);
        }

        if let Some(cache) = &report.cache {
            self.cache.at(second).count(cache);
        }
        if arrival.summary.details.is_some() && (report.cache.is_some() || report.cookies.is_some())
        {
            self.cookies
                .at(step(arrival.now))
                .count(report.cache.as_ref(), report.cookies.as_ref());
        }
    }

    pub(super) fn add_balance_change(
        &mut self,
        change: &BalanceChange,
        from: &ReceivedSummary<'_>,
    ) {
        self.heard = from.second;
        if self.balance_changes.len() == MAX_BALANCE_CHANGES {
            self.balance_changes.pop_front();
        }
        self.balance_changes.push_back((from.node.clone(), change.clone()));
    }

    /// Updates the usual latencies, drops expired stats, and returns whether the row is still
    /// needed.
    pub(super) fn end_step(&mut self, now: Moment) -> bool {
        self.learn_medians(now);

        let second = second(now);
        self.targets.retain_mut(|target| target.prune(now));
        self.seconds.prune(second);
        self.site.prune(second);
        self.cache.prune(second);
        self.cookies.prune(step(now));
        self.events.prune(second);
        self.watch.take_if(|it| it.last_second() + BLAME_PERIOD.as_secs() < second);

        self.heard + BLAME_PERIOD.as_secs() >= second
    }

    /// Since when some of the rule's requests have overflowed, if they still do.
    pub(crate) fn overflowing_since(&self, now: Moment) -> Option<Moment> {
        self.overflow
            .filter(|(_, last)| now.since(*last) <= MAX_OVERFLOW_GAP)
            .map(|(since, _)| since)
    }

    pub(super) fn watch_mut(&mut self, second: u64) -> &mut RuleWatch {
        self.watch.get_or_insert_with(|| Box::new(RuleWatch::new(second)))
    }

    pub(super) fn target(&self, version: Option<Version>, number: u32) -> Option<&RuleTarget> {
        Some(&self.targets[self.position(version, number).ok()?])
    }

    /// The requests of the last seconds, if a summary had the rule's traffic.
    pub(crate) fn sums(&self, now: Moment) -> Option<RuleSums> {
        let mut all: Option<RuleSums> = None;
        for second in self.seconds.within(recent_seconds(now)) {
            let Some(requests) = second.requests else { continue };
            let sums = all.get_or_insert_default();
            sums.requests.add(requests);
            if second.failed_with > 0 {
                sums.failed_with = second.failed_with;
            }
            for (_, flow) in second.flows.iter() {
                flow.add_latencies_to(&mut sums.latencies);
            }
            if let Some(delegated) = &second.delegated {
                sums.delegated.get_or_insert_default().add(delegated);
            }
        }
        all
    }

    /// The attempts of the last seconds. A key appears once for each second.
    pub(super) fn flows(&self, now: Moment) -> impl Iterator<Item = &(FlowKey, FlowCounts)> {
        let flows = self.seconds.within(recent_seconds(now)).flat_map(|it| it.flows.iter());
        flows.filter(|(_, flow)| flow.attempts.total() > 0)
    }

    /// The outcomes of the last seconds at each node.
    pub(super) fn origins(&self, now: Moment) -> BTreeMap<&NodeId, Outcomes> {
        let mut sums: BTreeMap<_, Outcomes> = BTreeMap::new();
        for (node, counts) in self.seconds.within(recent_seconds(now)).flat_map(|it| &it.origins) {
            sums.entry(node).or_default().add(&Outcomes::from_counts(&counts.map(u64::from)));
        }
        sums
    }

    fn add_outcomes(&mut self, new: &RuleOutcomes, arrival: &ReceivedSummary<'_>) {
        // Denying a client is a normal response of an auth service. If it denies all clients, that
        // is reported for the rules that it protects.
        let mut ended = Outcomes { requests: new.ended, ..new.outcomes };
        ended[Symptom::Rejected] =
            ended[Symptom::Rejected].saturating_sub(new.events[RuleCounter::AuthDenials]);

        let watch = self.watch_mut(arrival.second);
        watch.count(arrival.second, (arrival.node, arrival.region_name), &ended, &[]);
        if ended[Symptom::Rejected] > 0 {
            watch.rejected_with = new.rejected_with;
        }

        if new.events[RuleCounter::Overflows] > 0 {
            let since = self.overflowing_since(arrival.now).unwrap_or(arrival.now);
            self.overflow = Some((since, arrival.now));
        }
        self.stalled_fetches.add(new.events[RuleCounter::StalledFetches], arrival.now);
        if new.events != RuleCounts::default() {
            self.events.at(arrival.second).add(&new.events);
        }

        // Only the stats for display include the symptoms of delegated requests.
        let second = self.seconds.at(arrival.second);
        if let Some(delegated) = &new.delegated {
            second.delegated.get_or_insert_default().add(delegated);
            let refused = delegated.outcomes[Symptom::Refused];
            second.refused.add(RefusedShare { answered: 0, refused });
            ended.add(&delegated.outcomes);
        }
        second.unanswered = second.unanswered.saturating_add(ended.unanswered());
        second.rejected = second.rejected.saturating_add(ended[Symptom::Rejected]);

        let mut counts = new.of_clients().counts().map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        second.origins.reserve_exact(1);
        second
            .origins
            .push((arrival.node.clone(), std::array::from_fn(|_| counts.next().unwrap_or(0))));
    }

    fn add_traffic(&mut self, new: &RuleTraffic, arrival: &ReceivedSummary<'_>) {
        let second = self.seconds.at(arrival.second);
        second.requests.get_or_insert_default().add(new.requests);
        if new.failed_with > 0 {
            second.failed_with = new.failed_with;
        }
        for target in &new.targets {
            let key =
                FlowKey { region: arrival.region, version: new.version, number: target.number };
            second.flows.add(key, target.attempts, &target.latencies);
        }

        if arrival.summary.details.is_none() {
            let origin = (arrival.node, arrival.region_name);
            self.watch_mut(arrival.second).count(
                arrival.second,
                origin,
                &new.requests.into(),
                &Symptom::ALL[1..],
            );
        }

        let Some(watch) = &mut self.watch else { return };
        for target in &new.targets {
            watch.count_latencies(&target.latencies, arrival);
        }
        if new.requests.failed > 0 {
            watch.failed_with = new.failed_with;
        }
    }

    fn add_targets(
        &mut self,
        id: &RuleId,
        rule: &RuleTraffic,
        outcomes: Option<&RuleOutcomes>,
        arrival: &ReceivedSummary<'_>,
    ) {
        if rule.targets.iter().any(|target| target.attempts.succeeded > 0) {
            self.stalled_fetches.clear();
        }

        for new in &rule.targets {
            let Some(target) = self.target_mut(id, rule, new, arrival.now) else { continue };
            target.add(arrival.node, new, arrival.now);

            if let Some(outcomes) = outcomes
                && new.attempts.succeeded > 0
            {
                let rejected = outcomes.rejected_at.iter().find(|(index, _)| *index == new.number);
                let rejected = rejected.map_or(0, |(_, count)| *count);
                let detector = target.rejections.get_or_insert_with(|| Detector::new(Norm::Rare));
                detector.count(arrival.second, new.attempts.succeeded, rejected);
            }
        }
    }

    fn add_refusals(&mut self, report: &RuleSummary, arrival: &ReceivedSummary<'_>) {
        let answered = report.traffic.as_ref().map_or(0, |it| it.requests.answered);
        let unanswered = report.outcomes.as_ref().map_or(0, |it| it.outcomes.unanswered());
        match &report.refusals {
            Some(rule) => self.refusals.add(rule, arrival.summary.window, arrival.second),
            None => self.refusals.add_admitted(answered, arrival.second),
        }
        // Unanswered requests were admitted too, such as a long poll that its client has ended.
        self.refusals.add_admitted(unanswered, arrival.second);
        if let Some(reason) = &report.auth_failure {
            self.refusals.set_auth_failure(reason);
        }

        let share = match &report.refusals {
            Some(it) => {
                RefusedShare { answered: it.answered, refused: it.refused() - it.unmatched() }
            }
            None => RefusedShare { answered, refused: 0 },
        };
        if share != RefusedShare::default() {
            self.seconds.at(arrival.second).refused.add(share);
        }
    }

    fn learn_medians(&mut self, now: Moment) {
        let mut flows: Vec<_> = self.flows(now).cloned().collect();
        flows.sort_unstable_by_key(|(key, _)| *key);

        for of_region in flows.chunk_by(|one, other| one.0.region == other.0.region) {
            let region = of_region[0].0.region;
            if let Some(watch) = &mut self.watch
                && let Some((last_ms, requests)) = median_ms(of_region)
            {
                watch.medians.follow(region, last_ms, requests, now);
            }

            for of_target in of_region.chunk_by(|one, other| one.0 == other.0) {
                let FlowKey { version, number, .. } = of_target[0].0;
                if let Ok(index) = self.position(version, number)
                    && let Some((last_ms, requests)) = median_ms(of_target)
                {
                    self.targets[index].medians.follow(region, last_ms, requests, now);
                }
            }
        }
    }

    fn target_mut(
        &mut self,
        id: &RuleId,
        rule: &RuleTraffic,
        target: &TargetTraffic,
        now: Moment,
    ) -> Option<&mut RuleTarget> {
        let index = match self.position(rule.version, target.number) {
            Ok(index) => index,
            Err(_)
                if self.targets.len() >= MAX_TARGETS && target.state == TargetCondition::Used =>
            {
                return None;
            }
            Err(_) if self.targets.len() >= 2 * MAX_TARGETS => return None,
            Err(index) => {
                self.targets.reserve_exact(1);
                self.targets
                    .insert(index, RuleTarget::new(RuleTargetKey::of(id, rule, target), now));
                index
            }
        };
        Some(&mut self.targets[index])
    }

    fn position(&self, version: Option<Version>, number: u32) -> Result<usize, usize> {
        self.targets.binary_search_by_key(&(version, number), |it| (it.key.version, it.key.number))
    }
}

/// The median latency of the flows, and the number of responses behind it.
fn median_ms(flows: &[(FlowKey, FlowCounts)]) -> Option<(f64, f64)> {
    let mut latencies = Latencies::default();
    for (_, flow) in flows {
        flow.add_latencies_to(&mut latencies);
    }
    Some((latencies.quantile(0.5)?, latencies.count() as f64))
}
