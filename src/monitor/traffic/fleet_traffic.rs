//! The traffic of the fleet: one row for each rule, target and node, and the totals of the last hour.
//!
//! Memory depends on the rules, targets and regions with traffic, not on the number of nodes times rules.
//! A clone shares the rows, so it serves as a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::limits;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::fault_locations::FaultLocation;
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::reports::refusal::RefusalReason;
use tradewind_model::reports::roles::RuleRole;
use tradewind_model::reports::summary::{BalanceChange, TrafficSummary};
use tradewind_model::reports::tenants::TenantTable;
use tradewind_model::reports::tunnels::Tunnels;
use tradewind_model::rule::ports::NamedPort;
use tradewind_model::rule::target::TargetAddress;

use super::arrival::{ReceivedSummary, RegionNames};
use super::node_clients::FleetClients;
use super::node_row::{NodeRow, NodeTraffic};
use super::replicas::ReplicaRows;
use super::rule_row::RuleRow;
use super::rule_target::{Refused, RuleTarget, RuleTargetKey};
use super::rule_watch::RuleWatch;
use super::table::TrafficTable;
use super::target_row::TargetRow;
use super::tenants::FleetTenants;
use super::totals::{FleetSecond, FleetStep};
use super::window::{Recent, SlidingWindow, WINDOW, step};
use crate::detector::harm::Harm;
use crate::detector::{Detector, Norm, moment, second};
use crate::refusals::history::RuleHistory;
use crate::rollout::stats::RolloutTraffic;

pub(super) const STEPS_PER_HOUR: u64 = 360;
/// The maximum number of rule rows. Unhealthy rules get a row up to twice this limit. The row of a
/// busy rule takes 5 to 10 kB.
pub(super) const MAX_RULES: usize = 50_000;
const MAX_TARGETS: usize = 100_000;

/// The traffic of all nodes that send summaries.
#[derive(Clone, Debug, Default)]
pub struct FleetTraffic {
    pub(crate) rules: TrafficTable<RuleId, RuleRow>,
    pub(crate) nodes: TrafficTable<NodeId, NodeRow>,
    pub(crate) clients: FleetClients,
    pub(crate) tenants: FleetTenants,
    /// The targets by their URLs.
    pub(crate) targets: BTreeMap<Arc<str>, Arc<TargetRow>>,
    pub(crate) regions: RegionNames,
    pub(crate) seconds: Recent<FleetSecond>,
    pub(super) steps: SlidingWindow<FleetStep, STEPS_PER_HOUR>,
    pub(super) first_step: Option<u32>,
    /// The traffic of rules that are being rolled out.
    pub rollouts: RolloutTraffic,
}

impl FleetTraffic {
    /// Adds a summary that a node has sent.
    pub fn add_summary(
        &mut self,
        node: &NodeId,
        region_name: &str,
        summary: &TrafficSummary,
        now: Moment,
    ) {
        // Close the previous chart step if a new one has begun.
        if let Some(last) = self.steps.newest()
            && last < step(now)
        {
            self.end_step(last, now);
        }
        self.first_step.get_or_insert(step(now) as u32);

        // Add the summary to the fleet's totals.
        let region = self.regions.number(region_name);
        let arrival =
            ReceivedSummary { node, region, region_name, summary, now, second: second(now) };
        self.seconds.at(arrival.second).add(&arrival);
        self.steps.at(step(now)).add(summary);
        self.rollouts.add_summary(node, summary, now);
        self.tenants.add(&arrival);

        // Update the row of the node, and then those of its rules and targets.
        let mut failed_checks = Vec::new();
        if let Some((row, timeline)) =
            self.nodes.entry(node, 2 * limits::FOLLOWERS, || NodeRow::new(&arrival))
        {
            failed_checks = std::mem::take(&mut row.watch.failing_checks);
            row.add(&arrival);
            timeline.add_node(&arrival);
            self.clients.add(&arrival);
        }

        for report in &summary.rules {
            let max_rows = if report.has_errors() { 2 * MAX_RULES } else { MAX_RULES };
            if let Some((row, timeline)) = self.rules.entry(&report.id, max_rows, RuleRow::default)
            {
                row.add(report, &arrival);
                timeline.add_rule(report, &arrival);
            }
        }

        for (rule, change) in summary.details.iter().flat_map(|it| &it.balance_changes) {
            if let Some((row, _)) = self.rules.entry(rule, MAX_RULES, RuleRow::default) {
                row.add_balance_change(change, &arrival);
            }
        }

        for (url, report) in arrival.by_target(&failed_checks) {
            if self.targets.len() < MAX_TARGETS || self.targets.contains_key(url) {
                Arc::make_mut(self.targets.entry(url.into()).or_default()).add(&report, &arrival);
            }
        }
    }

    /// Notes the named ports of a node that has sent a summary.
    pub fn set_ports(&mut self, node: &NodeId, ports: &[NamedPort]) {
        if let Some(row) = self.nodes.get_mut(node) {
            ports.clone_into(&mut row.watch.ports);
        }
    }

    fn end_step(&mut self, step: u64, now: Moment) {
        self.steps.at(step).details.nodes = Some(self.nodes(now).count());

        let timelines = self.rules.timeline_count() + self.nodes.timeline_count();
        self.rules.end_step(step as u32, timelines, |row| row.end_step(now));
        self.nodes.end_step(step as u32, timelines, |row| row.is_needed(now));
        self.clients.end_step(second(now));
        self.targets.retain(|_, row| Arc::make_mut(row).prune(second(now)));
    }

    /// Drops the last summary of a node that has left the fleet. Its requests stay in the sums.
    pub fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
        self.clients.forget(node);
        self.rollouts.forget(node);
    }

    /// Resets the baseline of a node's request rate, so that the slow return of traffic after a
    /// drain does not look like lost clients.
    pub fn reset_request_rate(&mut self, node: &NodeId) {
        if let Some(row) = self.nodes.get_mut(node) {
            row.watch.request_rate = Detector::new(Norm::Steady);
        }
    }

    /// Resets the baselines of all request rates, so that dropped summaries do not look like lost
    /// clients.
    pub fn reset_request_rates(&mut self) {
        for row in self.nodes.rows_mut() {
            row.watch.request_rate = Detector::new(Norm::Steady);
        }
        for watch in self.rules.rows_mut().filter_map(|row| row.watch.as_mut()) {
            watch.traffic_drop = Detector::new(Norm::Steady);
        }
    }

    /// Copies a node's last summary into `copy` if it reports a relay problem. Otherwise removes
    /// the node from `copy`.
    pub fn copy_relay_report(&self, node: &NodeId, copy: &mut FleetTraffic) {
        copy.nodes.remove(node);
        if let Some(row) = self.nodes.get(node).filter(|it| !it.last.relay_problems.is_empty()) {
            copy.nodes.entry(node, usize::MAX, || row.clone());
        }
    }

    /// The usage of tenants in about the last minute.
    pub fn tenant_usage(&self, now: Moment) -> TenantTable {
        self.tenants.recent(now)
    }

    /// The last summaries of the nodes that still send them.
    pub fn nodes(&self, now: Moment) -> impl Iterator<Item = (&NodeId, &NodeTraffic)> {
        self.node_rows(now).map(|(id, row)| (id, &row.last))
    }

    /// The rows of the nodes that still send summaries.
    pub(crate) fn node_rows(&self, now: Moment) -> impl Iterator<Item = (&NodeId, &NodeRow)> {
        self.nodes.iter().filter(move |(_, row)| row.is_current(now))
    }

    /// The expiry times of the nodes' certificates whose renewal is urgent.
    pub fn imminent_expiries(&self, now: Moment) -> BTreeSet<WallTime> {
        self.node_rows(now).flat_map(|(_, row)| &row.watch.imminent_expiries).copied().collect()
    }

    /// The connections that nodes pass through, each with the period that its byte counts cover.
    pub fn tunnels(&self, now: Moment) -> impl Iterator<Item = (&Tunnels, Duration)> {
        self.node_rows(now)
            .flat_map(|(_, row)| row.watch.tunnels.iter().map(|tunnels| (tunnels, row.last.window)))
    }

    /// The rules with recent reports, an ongoing incident or tunnels.
    pub fn rules(&self, now: Moment) -> BTreeSet<&RuleId> {
        let second = second(now);
        let is_of_interest = |row: &RuleRow| {
            row.heard + WINDOW.as_secs() >= second
                || row.watch.as_ref().is_some_and(|it| {
                    it.incidents(second).next().is_some() || it.is_unserved(second)
                })
        };
        let rules = self.rules.iter().filter(|(_, row)| is_of_interest(row)).map(|(id, _)| id);
        rules.chain(self.tunnels(now).map(|(tunnels, _)| &tunnels.rule)).collect()
    }

    pub(crate) fn watch(&self, rule: &RuleId) -> Option<&RuleWatch> {
        self.rules.get(rule)?.watch.as_deref()
    }

    /// When a rule has last had a good request.
    pub fn last_served(&self, rule: &RuleId) -> Option<Moment> {
        self.watch(rule)?.last_served.map(moment)
    }

    pub(crate) fn watches(&self) -> impl Iterator<Item = (&RuleId, &RuleWatch)> {
        self.rules.iter().filter_map(|(id, row)| Some((id, row.watch.as_deref()?)))
    }

    /// The rules with too many bad requests.
    pub fn rules_with_incidents(&self, now: Moment) -> impl Iterator<Item = &RuleId> {
        self.watches()
            .filter(move |(_, watch)| watch.incidents(second(now)).next().is_some())
            .map(|(id, _)| id)
    }

    /// The rules that have lost their good requests, or get mostly bad requests. One of these rules
    /// may have taken over the traffic of another.
    pub fn unserved_rules(&self, now: Moment) -> impl Iterator<Item = &RuleId> {
        self.watches().filter(move |(_, watch)| watch.is_unserved(second(now))).map(|(id, _)| id)
    }

    /// Yields each pair of a rule and a reason for its recent refusals, with the rule's history.
    pub(crate) fn refusal_reasons(
        &self,
    ) -> impl Iterator<Item = (&RuleId, &RuleHistory, &RefusalReason)> {
        self.rules.iter().flat_map(|(id, row)| {
            row.refusals.reasons().into_iter().map(move |reason| (id, &row.refusals, reason))
        })
    }

    /// The attributes that a rule's bad requests have in common, as reported by nodes.
    pub fn places(&self, rule: &RuleId, now: Moment) -> impl Iterator<Item = &FaultLocation> {
        self.watch(rule).into_iter().flat_map(move |it| it.locator.locations(second(now)))
    }

    /// The last changes in a rule's load balancing, each with its node.
    pub fn balance_changes(&self, rule: &RuleId) -> impl Iterator<Item = &(NodeId, BalanceChange)> {
        self.rules.get(rule).into_iter().flat_map(|row| &row.balance_changes)
    }

    pub(crate) fn rule_target(&self, key: &RuleTargetKey) -> Option<&RuleTarget> {
        self.rules.get(&key.rule)?.target(key.version, key.number)
    }

    /// The requests of a rule that got stale responses, if that hides a hang of its targets.
    pub(crate) fn hang_behind_cache(&self, id: &RuleId, now: Moment) -> Option<Harm> {
        self.rules.get(id)?.stalled_fetches.hang(now)
    }

    pub(crate) fn rule_targets(&self) -> impl Iterator<Item = &RuleTarget> {
        self.rules.iter().flat_map(|(_, row)| &row.targets)
    }

    /// The targets that have recently answered no node, despite requests or health checks.
    pub(crate) fn refused(&self, now: Moment) -> impl Iterator<Item = (&RuleTargetKey, Refused)> {
        self.rule_targets().filter_map(move |target| Some((&target.key, target.refused(now)?)))
    }

    /// The replicas of the target with this URL, if it has several.
    pub fn replicas(&self, url: &str, now: Moment) -> ReplicaRows<'_> {
        self.targets.get(url).map(|row| row.replicas.rows(second(now))).unwrap_or_default()
    }

    /// The last error that nodes have reported about a target.
    pub(super) fn target_error(&self, address: &TargetAddress) -> Option<TargetError> {
        self.targets.get(&*address.to_string())?.error(0)
    }

    /// The reasons for failing health checks, by target URL.
    pub(crate) fn failing_checks(&self) -> BTreeMap<&str, &str> {
        let all = self.nodes.iter().flat_map(|(_, row)| &row.watch.failing_checks);
        all.map(|(url, reason)| (url.as_str(), reason.as_str())).collect()
    }

    /// The roles that nodes currently report, each with its node and the time since which it has
    /// had its state.
    pub fn roles(&self, now: Moment) -> impl Iterator<Item = (&NodeId, &RuleRole, Moment)> {
        self.node_rows(now).flat_map(|(node, row)| {
            row.watch.roles.iter().map(move |(role, since)| (node, role, *since))
        })
    }

    /// For each target URL, the nodes that reach the target only through its fallback.
    pub(crate) fn fallbacks(&self) -> BTreeMap<&str, BTreeSet<&NodeId>> {
        let mut all: BTreeMap<&str, BTreeSet<_>> = BTreeMap::new();
        for (node, row) in self.nodes.iter() {
            for url in &row.watch.fallbacks {
                all.entry(url).or_default().insert(node);
            }
        }
        all
    }
}

#[cfg(test)]
#[path = "../tests/fleet_traffic.rs"]
mod tests;
