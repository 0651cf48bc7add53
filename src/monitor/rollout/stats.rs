//! What nodes report of the rules that are being rolled out.
//!
//! Nodes send totals since the stage began, so each report replaces the node's previous one. A
//! restarted orchestrator is therefore up to date after one report from each node. Invariant: at
//! most `RULES` rules are kept per node, and none for longer than `traffic_retention`.

use std::collections::BTreeMap;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::summary::{RolloutStats, TrafficSummary};
use tradewind_model::reports::traffic::RequestStats;
use tradewind_replication::times::TIMES;

/// The latest reports of all nodes.
#[derive(Clone, Debug, Default)]
pub struct RolloutTraffic {
    nodes: BTreeMap<NodeId, NodeRollouts>,
}

#[derive(Clone, Debug)]
struct NodeRollouts {
    at: Moment,
    // The number of requests in the node's last summary, for all rules together.
    requests: u64,
    /// The node's requests per second for all rules, smoothed over the last few summaries.
    rate: f64,
    rules: BTreeMap<RuleId, StageReport>,
}

/// What one node has reported of one rule.
#[derive(Clone, Debug)]
struct StageReport {
    at: Moment,
    version: Version,
    /// The `rate` of the node when the rollout began.
    rate_before: f64,
    stats: NodeStats,
    /// The node's stats in the previous stage, if it used the old version then.
    as_control: Option<Box<NodeStats>>,
}

/// The requests of one rule at one node.
#[derive(Clone, Debug, Default)]
pub struct NodeStats {
    /// The reporting node. `None` if the stats are the sum of several nodes.
    pub(crate) node: Option<NodeId>,
    pub(crate) uses_new: bool,
    /// The requests since the stage began.
    pub(crate) now: ObservedTraffic,
    /// The requests before the rollout.
    pub(crate) before: ObservedTraffic,
    pub(crate) waiting: u32,
    /// Whether the node as a whole has lost most of its clients in this stage, as in a drain.
    pub(crate) is_deserted: bool,
    /// Requests in this stage that the old version would have matched, and that no rule matches now.
    pub(crate) unmatched: u64,
}

/// The stats of one rule in the current stage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    /// The nodes that use the new version.
    pub new: Group,
    /// The nodes that use the old version.
    pub old: Group,
    /// The node whose share of bad responses has risen most, if several nodes use the new version.
    pub worst: Option<Box<SingleNode>>,
    /// The node that has more than half of the new version's requests, if several nodes use that
    /// version.
    pub busiest: Option<Box<SingleNode>>,
    /// A node that uses the old version and receives requests for the rule.
    pub asked: Option<NodeId>,
}

/// The nodes that use one of the two versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The number of nodes that have reported.
    pub nodes: usize,
    /// The nodes' stats since the stage began.
    pub now: RequestStats,
    /// The nodes' stats before the rollout.
    pub before: RequestStats,
    /// The part of `now` from nodes that had no requests before the rollout, for example because they
    /// have joined or restarted since.
    pub without_baseline: RequestStats,
    /// Requests that wait for a response.
    pub waiting: u64,
}

/// The stats of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SingleNode {
    /// The node's name.
    pub node: NodeId,
    /// The node's stats since the stage began.
    pub now: RequestStats,
    /// The node's stats before the rollout.
    pub before: RequestStats,
    /// Whether the other nodes of the region confirm this node's stats.
    pub others: OtherNodes,
}

/// Whether a node's bad stats are confirmed by the other nodes of its region that use the new
/// version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherNodes {
    /// The other nodes have bad stats too, or there are fewer than two of them.
    Agree,
    /// The other nodes have had too few requests so far.
    Silent,
    /// The version works at the other nodes, so this node has a problem of its own or reports wrong
    /// stats.
    Disagree,
}

impl RolloutTraffic {
    /// Adds a summary that a node has sent.
    pub(crate) fn add_summary(&mut self, node: &NodeId, summary: &TrafficSummary, now: Moment) {
        if self.nodes.len() >= limits::FOLLOWERS && !self.nodes.contains_key(node) {
            self.nodes.retain(|_, reported| now.since(reported.at) < TIMES.traffic_retention);
        }

        // Update the node's request rate, and drop its expired reports.
        let requests = summary.total_outcomes().requests;
        let rate = requests as f64 / summary.window.as_secs_f64().max(1.0);
        let first = || NodeRollouts { at: now, rate, requests: 0, rules: BTreeMap::new() };
        let reported = self.nodes.entry(node.clone()).or_insert_with(first);
        reported.at = now;
        reported.requests = summary.total.answered;
        reported.rate += (rate - reported.rate) * RATE_GAIN;
        if !reported.rules.is_empty() {
            reported.rules.retain(|_, stage| now.since(stage.at) < TIMES.traffic_retention);
        }

        // Record the stats of each rule that is being rolled out.
        for stats in &summary.rollouts {
            if reported.rules.len() >= RULES && !reported.rules.contains_key(&stats.rule) {
                continue;
            }

            let own = summary.rules.iter().find(|rule| rule.id == stats.rule);
            let refusals = own.and_then(|rule| rule.refusals.as_ref());
            reported.add(node, stats, refusals.map_or(0, |refusals| refusals.unmatched()));
        }
    }

    /// Drops the reports of a node that has left the fleet.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.nodes.remove(node);
    }

    /// Returns the number of requests in a node's last summary, or `None` if it has sent none.
    pub fn requests(&self, node: &NodeId) -> Option<u64> {
        self.nodes.get(node).map(|reported| reported.requests)
    }

    /// Returns the reported stats for this version of a rule, both summed by group and for each
    /// node.
    ///
    /// `region` receives a node and whether the node claims to use the new version. It returns the
    /// node's region, or `None` to leave out a node whose claim is not known to be true.
    pub fn by_node<'a>(
        &self,
        rule: &RuleId,
        version: Version,
        region: impl Fn(&NodeId, bool) -> Option<&'a str>,
    ) -> (Groups, Vec<NodeStats>) {
        let mut groups = Groups::default();
        let mut nodes = Vec::new();
        let mut new = Vec::new();
        let mut asked = Vec::new();
        let mut previous_control = Vec::new();

        // Add each node's stats to the group of the version that it uses.
        for (node, reported) in &self.nodes {
            let stage = reported.rules.get(rule).filter(|stage| stage.version == version);
            let Some(StageReport { stats, as_control, .. }) = stage else { continue };
            let Some(region) = region(node, stats.uses_new) else { continue };

            let group = if stats.uses_new { &mut groups.new } else { &mut groups.old };
            nodes.push(stats.clone());
            previous_control.extend(as_control.as_deref());
            group.add(&stats.now.stats, &stats.before.stats);
            group.waiting += u64::from(stats.waiting);

            if stats.uses_new {
                new.push((node, region, stats));
            } else if stats.now.stats.requests.answered >= FEW {
                asked.push((stats.now.stats.requests.answered, node));
            }
        }

        if groups.old.nodes == 0 {
            // No node uses the old version any more, so compare with those that did in the previous
            // stage. An unrelated cause that they saw, such as a scanner, is still present.
            nodes.extend(previous_control.into_iter().cloned());
        }

        // To widen the stage, pick the median node among those that run the old version and receive
        // requests.
        asked.sort_unstable();
        groups.asked = asked.get(asked.len() / 2).map(|(_, node)| (*node).clone());

        // Find the worst and the busiest node with the new version.
        if new.len() > 1 {
            groups.worst = worst(&new);
            let answered = |one: &&Reporting<'_>| one.2.now.stats.requests.answered;
            let busiest = new.iter().max_by_key(answered);
            let busiest =
                busiest.filter(|one| answered(one) > groups.new.now.requests.answered / 2);
            groups.busiest = busiest.map(|one| Box::new(SingleNode::of(one, OtherNodes::Agree)));
        }

        (groups, nodes)
    }
}

impl NodeRollouts {
    fn add(&mut self, node: &NodeId, new: &RolloutStats, unmatched: u64) {
        let RolloutStats { now, before, .. } = *new;

        // Find the node's request rate from before the rollout.
        let earlier = self.rules.get(&new.rule).filter(|stage| stage.stats.before == before);
        let of_rule = before.stats.requests.answered as f64 / MAX_BASELINE_SECONDS;
        let rate_before = earlier.map_or(self.rate.max(of_rule), |stage| stage.rate_before);

        // Check whether the node has lost most of its clients in this stage.
        let same_stage = earlier.filter(|it| it.version == new.version);
        let was_deserted = same_stage.is_some_and(|it| it.stats.is_deserted);
        let is_deserted = was_deserted || self.rate < rate_before * DESERTED_SHARE;

        let stats = NodeStats {
            node: Some(node.clone()),
            uses_new: new.uses_new,
            now,
            before,
            waiting: new.waiting,
            is_deserted,
            unmatched: unmatched + same_stage.map_or(0, |it| it.stats.unmatched),
        };

        // Keep the previous stage's stats for comparison, if the node used the old version then.
        let as_control = match same_stage {
            Some(stage) => stage.as_control.clone(),
            None => earlier.filter(|it| !it.stats.uses_new).map(|it| Box::new(it.stats.clone())),
        };

        self.rules.insert(
            new.rule.clone(),
            StageReport { at: self.at, version: new.version, rate_before, stats, as_control },
        );
    }
}

/// A node with its region and what it reports.
type Reporting<'a> = (&'a NodeId, &'a str, &'a NodeStats);

/// Finds the node whose share of bad responses has risen most, and whether the other nodes of its
/// region confirm the rise.
fn worst(new: &[Reporting<'_>]) -> Option<Box<SingleNode>> {
    let wrong =
        |now: &RequestStats, before: &RequestStats| now.wrong_share() - before.wrong_share();
    let of = |one: &Reporting<'_>| wrong(&one.2.now.stats, &one.2.before.stats);
    let found = new.iter().max_by(|one, other| of(one).total_cmp(&of(other)))?;

    let mut region = Group::default();
    for (_, _, stats) in new.iter().filter(|one| one.1 == found.1 && one.0 != found.0) {
        region.add(&stats.now.stats, &stats.before.stats);
    }

    let others = if of(found) < OUTLIER_RISE || region.nodes < 2 {
        OtherNodes::Agree
    } else if region.now.requests.answered < FEW {
        OtherNodes::Silent
    } else if wrong(&region.now, &region.before) * 2.0 < of(found) {
        OtherNodes::Disagree
    } else {
        OtherNodes::Agree
    };
    Some(Box::new(SingleNode::of(found, others)))
}

impl SingleNode {
    fn of((node, _, stats): &Reporting<'_>, others: OtherNodes) -> SingleNode {
        let now = stats.now.stats;
        let before = stats.before.stats;
        SingleNode { node: (*node).clone(), now, before, others }
    }
}

impl Group {
    /// The part of `now` that comes from the same nodes as `before`.
    pub(crate) fn comparable(&self) -> RequestStats {
        self.now.since(&self.without_baseline)
    }

    /// Adds the stats of one node.
    fn add(&mut self, now: &RequestStats, before: &RequestStats) {
        self.nodes += 1;
        self.now.add(now);
        self.before.add(before);
        if before.requests.answered == 0 {
            self.without_baseline.add(now);
        }
    }
}

/// The maximum number of rules whose stats are kept per node, enough for two rollouts of the
/// largest size.
const RULES: usize = 2 * limits::ROLLOUT_RULES;
/// The minimum number of requests for assessing a version.
pub(crate) const FEW: u64 = 10;
/// The rise in a node's share of bad responses at which the node may be an outlier.
const OUTLIER_RISE: f64 = 0.2;
/// The longest period that a baseline covers. Nodes report one to two minutes, or less if the node
/// or the rule is new.
const MAX_BASELINE_SECONDS: f64 = 120.0;
/// The weight of the newest summary in a node's smoothed request rate.
const RATE_GAIN: f64 = 0.25;
/// The share of its earlier request rate below which a node is considered to have lost its clients,
/// as after a drain.
const DESERTED_SHARE: f64 = 0.4;
