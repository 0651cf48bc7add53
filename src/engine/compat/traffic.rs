//! The released ways to read the fleet's traffic.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::traffic::{Attempts, Requests, TrafficSummary};

use crate::detector::second;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::medians::Median;
use crate::traffic::overview::{Overview, Rules};
use crate::traffic::rule_row::RuleSums;
use crate::traffic::rule_target::TargetPlace;
use crate::traffic::window::{STEP, step};

/// The traffic of all nodes during a period.
#[derive(Clone, Debug, Default)]
pub struct Sums {
    /// All requests.
    pub requests: Requests,
    /// The latencies of all requests, measured up to the response head.
    pub latencies: Latencies,
    /// The requests and latencies of each region's nodes.
    pub regions: BTreeMap<String, (Requests, Latencies)>,
    /// The traffic of each rule.
    pub rules: BTreeMap<RuleId, RuleSums>,
    /// The attempts and latencies from each region to each target.
    pub flows: BTreeMap<(String, TargetPlace), (Attempts, Latencies)>,
}

/// An empty placeholder for the recently refused requests. `FleetTraffic` has the methods that read
/// them.
#[derive(Clone, Debug, Default)]
pub struct RefusalFigures(());

/// An empty placeholder for each rule's history of refused requests. `refusal_problems` reads that
/// history.
#[derive(Clone, Debug, Default)]
pub struct RefusalHistory(());

impl FleetTraffic {
    /// Records a node's traffic summary.
    pub fn heard(&mut self, node: &NodeId, region: &str, summary: &TrafficSummary, now: Moment) {
        let begins_step =
            self.seconds.newest().is_some_and(|last| last / STEP.as_secs() < step(now));
        self.add_summary(node, region, summary, None, now);
        if !begins_step {
            return;
        }

        let mut medians = BTreeMap::new();
        for target in self.rule_targets() {
            for (region, median) in target.medians.iter() {
                medians
                    .insert((self.regions.name(*region).to_owned(), target.key.clone()), *median);
            }
        }
        self.released_medians = medians;
    }

    /// Returns the median latency from each region to each target with recent requests.
    pub fn medians(&self) -> impl Iterator<Item = (&(String, TargetPlace), &Median)> {
        self.released_medians.iter()
    }

    /// The sums over the last whole seconds, at most `WINDOW`, and the time that they cover.
    pub fn recent(&self, now: Moment) -> (Sums, Duration) {
        let Overview { covered, requests, latencies, regions, rules, .. } =
            Overview::of_rules(self, &Rules::new(), now);
        let flows = rules.keys().flat_map(|id| self.recent_flows(id, now)).collect();
        (Sums { requests, latencies, regions, rules, flows }, covered)
    }

    /// What each rule has served and refused in the last hour.
    pub fn refusal_history(&self) -> &RefusalHistory {
        &RefusalHistory(())
    }

    /// Returns when too many of the rule's requests began to fail, or `None` if the rule is not
    /// failing.
    pub fn failing_since(&self, rule: &RuleId) -> Option<Moment> {
        let mut incidents = self.watch(rule)?.incidents(self.seconds.newest()? + 1);
        let (_, incident) = incidents.find(|(symptom, _)| *symptom == Symptom::Failed)?;
        Some(incident.began())
    }

    /// The requests of each rule in the last two or three seconds.
    pub fn latest_rules(&self, now: Moment) -> BTreeMap<&RuleId, Requests> {
        let mut latest: BTreeMap<&RuleId, Requests> = BTreeMap::new();
        for (id, row) in self.rules.iter() {
            let seconds = row.seconds.within(second(now).saturating_sub(2)..);
            for requests in seconds.filter_map(|figures| figures.requests) {
                latest.entry(id).or_default().add(requests);
            }
        }
        latest
    }
}
