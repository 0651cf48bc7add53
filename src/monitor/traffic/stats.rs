//! Adds up the stored traffic of the fleet for display and for finding problems. Recent stats cover
//! the whole seconds of `WINDOW`.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::Outcomes;
use tradewind_model::reports::rule_counts::RuleCounts;
use tradewind_model::reports::traffic::{Attempts, Requests};

use super::cache_stats::CacheSums;
use super::cookie_stats::CookieSums;
use super::fleet_traffic::{FleetTraffic, STEPS_PER_HOUR};
use super::rule_target::RuleTargetKey;
use super::timelines::{Interval, TimelineSubject};
use super::totals::{FleetStep, RegionSecond, Step, StepDetails};
use super::window::{recent_seconds, step};
use crate::detector::second;
use crate::fleet::problem::Finding;
use crate::refusals::stats::{RefusalStep, RefusalSums, RefusedShare};

/// Requests whose clients left before the response head.
#[derive(Clone, Debug, Default)]
pub struct UnansweredRequests {
    /// The unanswered requests by the region of the node.
    pub regions: BTreeMap<String, u64>,
    /// The unanswered requests by rule.
    pub rules: BTreeMap<RuleId, u64>,
    /// The requests of each rule that its targets rejected in the same time.
    pub rejected: BTreeMap<RuleId, u64>,
}

impl FleetTraffic {
    /// The time that recent stats cover, which is shorter after a start.
    pub(crate) fn covered(&self, now: Moment) -> Duration {
        let first = self.seconds.first_of(recent_seconds(now));
        Duration::from_secs(first.map_or(1, |first| second(now) - first))
    }

    /// Whether nodes have recently left rules out of their summaries for lack of room. A rule
    /// without stats may then still have traffic.
    pub fn has_waiting_rules(&self, now: Moment) -> bool {
        self.seconds.within(recent_seconds(now)).any(|it| it.has_waiting_rules)
    }

    /// The recent requests by the region of their nodes.
    pub(crate) fn recent_regions(&self, now: Moment) -> BTreeMap<String, (Requests, Latencies)> {
        let mut sums: BTreeMap<_, (Requests, Latencies)> = BTreeMap::new();
        for (region, more) in self.region_seconds(now) {
            let (requests, latencies) = sums.entry(region).or_default();
            requests.add(more.requests);
            *latencies += &more.latencies;
        }
        sums
    }

    /// The recent attempts of a rule, by the region of their nodes and by target.
    pub fn recent_flows(
        &self,
        rule: &RuleId,
        now: Moment,
    ) -> BTreeMap<(String, RuleTargetKey), (Attempts, Latencies)> {
        let mut sums = BTreeMap::new();
        for (key, flow) in self.rules.get(rule).into_iter().flat_map(|row| row.flows(now)) {
            let target =
                RuleTargetKey { rule: rule.clone(), version: key.version, number: key.number };
            flow.add_to(
                sums.entry((self.regions.name(key.region).to_owned(), target)).or_default(),
            );
        }
        sums
    }

    /// The event counts of a rule in the last minute.
    pub fn recent_events(&self, rule: &RuleId, now: Moment) -> RuleCounts {
        let mut sums = RuleCounts::default();
        for counts in self.rules.get(rule).into_iter().flat_map(|it| it.events.current(second(now)))
        {
            sums.add(counts);
        }
        sums
    }

    /// The recent outcomes of a rule at each node.
    pub fn recent_origins(&self, rule: &RuleId, now: Moment) -> BTreeMap<&NodeId, Outcomes> {
        self.rules.get(rule).map(|row| row.origins(now)).unwrap_or_default()
    }

    /// The recent requests without a response.
    pub fn recent_unanswered(&self, now: Moment) -> UnansweredRequests {
        let mut sums = UnansweredRequests::default();
        for (region, more) in self.region_seconds(now) {
            add_to(&mut sums.regions, &region, more.unanswered);
        }

        for (id, row) in self.rules.iter() {
            for more in row.seconds.within(recent_seconds(now)) {
                add_to(&mut sums.rules, id, more.unanswered);
                add_to(&mut sums.rejected, id, more.rejected);
            }
        }
        sums
    }

    /// The refusals of the last seconds.
    pub(crate) fn recent_refusals(&self, now: Moment) -> RefusalSums {
        let mut sums = RefusalSums::default();
        for (region, more) in self.region_seconds(now) {
            let Some(refused) = more.refused else { continue };
            sums.total.add(refused);
            sums.regions.entry(region).or_default().add(refused);
        }

        for more in self.seconds.within(recent_seconds(now)) {
            sums.has_more_sites |= more.has_more_sites;
            for (reason, count) in &more.reasons {
                add_to(&mut sums.reasons, reason, *count);
            }
        }

        for (id, row) in self.rules.iter() {
            let mut refused = RefusedShare::default();
            for more in row.seconds.within(recent_seconds(now)) {
                refused.add(more.refused);
            }
            if refused != RefusedShare::default() {
                sums.rules.insert(id.clone(), refused);
            }

            for requests in row.site.within(recent_seconds(now)) {
                sums.sites.entry(id.clone()).or_default().add(*requests);
            }
        }

        sums
    }

    /// What the caches did in the last seconds.
    pub fn recent_cache(&self, now: Moment) -> CacheSums {
        let mut sums = CacheSums::default();
        for more in self.seconds.within(recent_seconds(now)) {
            sums.total.add(&more.cache);
        }

        for (id, row) in self.rules.iter() {
            for more in row.cache.within(recent_seconds(now)) {
                sums.rules.entry(id.clone()).or_default().add(more);
            }
        }
        sums
    }

    /// The rules whose caches have had problems with cookies in the last minute, the warnings
    /// first.
    pub(crate) fn cookie_findings(&self, now: Moment) -> Vec<Finding> {
        let mut found = Vec::new();
        for (id, row) in self.rules.iter() {
            let mut sums = CookieSums::default();
            for more in row.cookies.current(step(now)) {
                sums.add(more);
            }
            found.extend(sums.finding(id));
        }

        found.sort_by_key(|finding| finding.severity);
        found
    }

    /// Returns the completed steps of the last hour, oldest first. A step lasts for `STEP`, and is
    /// `None` if no summary arrived during it.
    pub fn hour(&self, now: Moment) -> Vec<Option<&Step>> {
        self.steps_of_hour(now).map(|step| Some(&step?.stats)).collect()
    }

    /// The refusals and status classes in each step of `hour`.
    pub fn refusal_hour(&self, now: Moment) -> Vec<Option<&RefusalStep>> {
        self.steps_of_hour(now).map(|step| step?.refusals.as_ref()).collect()
    }

    /// The cache results and the number of nodes in each step of `hour`.
    pub fn detailed_hour(&self, now: Moment) -> Vec<Option<&StepDetails>> {
        self.steps_of_hour(now).map(|step| Some(&step?.details)).collect()
    }

    /// Returns `count` intervals of `length` steps each, ending at the step `end`. An interval is
    /// `None` if it has no data: before the first summary, or while a node sent no summaries.
    pub fn series(
        &self,
        subject: &TimelineSubject,
        end: u32,
        length: u32,
        count: u32,
    ) -> Vec<Option<Interval>> {
        let timeline = match subject {
            TimelineSubject::Rule(id) => self.rules.timeline(id),
            TimelineSubject::Node(id) => self.nodes.timeline(id),
        };
        let open_step = self.steps.newest().map(|step| step as u32).filter(|step| *step < end);

        let sample = |back: u32| {
            let to = end.checked_sub(back * length)?;
            let from = to.saturating_sub(length).max(self.first_step?);
            let known = timeline.and_then(|it| it.between(from, to, open_step));
            match subject {
                TimelineSubject::Node(_) => known,
                // Treat missing data for a rule as zero requests, because summaries leave out idle
                // rules.
                TimelineSubject::Rule(_) => (from < to).then(|| Interval::padded(known, from, to)),
            }
        };
        (0..count).rev().map(sample).collect()
    }

    fn steps_of_hour(&self, now: Moment) -> impl Iterator<Item = Option<&FleetStep>> {
        let end = step(now);
        let first =
            self.steps.first_of(0..end).unwrap_or(end).max(end.saturating_sub(STEPS_PER_HOUR));
        (first..end).map(|number| self.steps.get(number))
    }

    fn region_seconds(&self, now: Moment) -> impl Iterator<Item = (String, &RegionSecond)> {
        let all = self.seconds.within(recent_seconds(now)).flat_map(|it| &it.regions);
        all.map(|(region, stats)| (self.regions.name(*region).to_owned(), stats))
    }
}

fn add_to<K: Ord + Clone>(sums: &mut BTreeMap<K, u64>, key: &K, count: u64) {
    if count > 0 {
        let sum = sums.entry(key.clone()).or_default();
        *sum = sum.saturating_add(count);
    }
}
