//! The released functions that judge a rollout by summed figures. The engine itself uses the
//! figures of each node.

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::traffic::{Figures, TrafficSummary};
use tradewind_model::rule::rollout::Rollout;

use crate::rollout::comparison::{Verdict, VersionComparison};
use crate::rollout::decision::{self, Decision, Situation};
use crate::rollout::stats::{Group, Groups, NodeStats, RolloutTraffic, Single};

/// Decides the next step of a rollout.
pub fn decide(rollout: &Rollout, situation: &Situation) -> Decision {
    let nodes: Vec<_> = situation.rules.iter().map(|(_, groups)| groups.nodes()).collect();
    decision::decide(rollout, situation, &nodes)
}

/// Describes why the new version is worse. Returns `None` if it is not, or if there is too little
/// data.
pub fn worse(groups: &Groups) -> Option<String> {
    match judge(groups, 1, true) {
        Verdict::Worse(why) => Some(why),
        Verdict::Fine | Verdict::Unclear(_) => slower(groups),
    }
}

/// Judges the new version by the outcomes of its responses. The more `rules` are judged at once,
/// the stronger the evidence that each verdict needs.
///
/// The worst node is left out if the other nodes of its region do not share its failures. Unless
/// `late` is set, it is also left out while that is still unclear. If one node has most of the
/// requests, the other nodes are also judged without it.
pub fn judge(groups: &Groups, rules: usize, late: bool) -> Verdict {
    VersionComparison::of(&groups.nodes()).endings(groups, rules, late)
}

/// Describes how the new version is slower. Returns `None` if it is not.
pub fn slower(groups: &Groups) -> Option<String> {
    VersionComparison::of(&groups.nodes()).slower()
}

impl RolloutTraffic {
    /// Records a node's traffic summary.
    pub fn heard(&mut self, node: &NodeId, summary: &TrafficSummary, now: Moment) {
        self.add_summary(node, summary, None, now);
    }

    /// Sums the figures that all nodes report for this version of a rule.
    pub fn of(&self, rule: &RuleId, version: Version) -> Groups {
        self.among(rule, version, |_, _| Some(""))
    }

    /// Sums the figures that selected nodes report for this version of a rule.
    ///
    /// `region` receives a node and whether it claims to use the new version. It returns the node's
    /// region, or `None` to leave out a node whose claim is not confirmed.
    pub fn among<'a>(
        &self,
        rule: &RuleId,
        version: Version,
        region: impl Fn(&NodeId, bool) -> Option<&'a str>,
    ) -> Groups {
        self.by_node(rule, version, region).0
    }
}

impl Groups {
    /// Splits the sums into the figures of single nodes, as far as possible.
    fn nodes(&self) -> Vec<NodeStats> {
        let one = |node: Option<&NodeId>, uses_new, [now, before]: [Figures; 2]| {
            let [now, before] = [now, before]
                .map(|figures| ObservedTraffic { figures, ..ObservedTraffic::default() });
            NodeStats { node: node.cloned(), uses_new, now, before, ..NodeStats::default() }
        };

        let mut nodes = Vec::<NodeStats>::new();
        let mut rest = self.new.clone();
        for single in self.worst.iter().chain(&self.busiest) {
            if nodes.iter().all(|known| known.node.as_ref() != Some(&single.node)) {
                nodes.push(one(Some(&single.node), true, [single.now, single.before]));
                rest.remove(single);
            }
        }

        for (group, uses_new) in [(&rest, true), (&self.old, false)] {
            let none = Figures::default();
            let mut parts =
                vec![[group.comparable(), group.before], [group.without_baseline, none]];
            parts.retain(|part| *part != [none; 2]);
            parts.resize(group.nodes.max(parts.len()), [none; 2]);
            nodes.extend(parts.into_iter().map(|part| one(None, uses_new, part)));
        }

        nodes
    }
}

impl Group {
    /// Subtracts the figures of one node from the group.
    fn remove(&mut self, one: &Single) {
        self.nodes = self.nodes.saturating_sub(1);
        self.now = self.now.since(&one.now);
        self.before = self.before.since(&one.before);
        if one.before.requests.answered == 0 {
            self.without_baseline = self.without_baseline.since(&one.now);
        }
    }
}
