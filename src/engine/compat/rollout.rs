//! The released functions that judge a rollout by sums, where the engine has the figures of each node.

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::Observed;
use tradewind_model::reports::traffic::{Figures, TrafficSummary};
use tradewind_model::rule::rollout::Rollout;

use crate::rollout::comparison::{Comparison, Verdict};
use crate::rollout::decision::{self, Decision, Situation};
use crate::rollout::figures::{Group, Groups, NodeFigures, RolloutTraffic, Single};

/// Decides on one rollout.
pub fn decide(rollout: &Rollout, situation: &Situation) -> Decision {
    let nodes: Vec<_> = situation.rules.iter().map(|(_, groups)| groups.nodes()).collect();
    decision::decide(rollout, situation, &nodes)
}

/// Why a new version is worse, for people; none where it is not, or too little is known.
pub fn worse(groups: &Groups) -> Option<String> {
    match judge(groups, 1, true) {
        Verdict::Worse(why) => Some(why),
        Verdict::Fine | Verdict::Unclear(_) => slower(groups),
    }
}

/// Judges by how responses ended. With so many `rules` judged at once, each may be wrong less often.
///
/// No node decides alone where others contradict it: one with which the others of its region disagree
/// is left out, also while they may still do so, unless it is `late`. If one has most of the requests,
/// the others count by themselves, too.
pub fn judge(groups: &Groups, rules: usize, late: bool) -> Verdict {
    Comparison::of(&groups.nodes()).endings(groups, rules, late)
}

/// Why the requests of a new version take longer, if they do.
pub fn slower(groups: &Groups) -> Option<String> {
    Comparison::of(&groups.nodes()).slower()
}

impl RolloutTraffic {
    /// A node sent a summary.
    pub fn heard(&mut self, node: &NodeId, summary: &TrafficSummary, now: Moment) {
        self.add_summary(node, summary, None, now);
    }

    /// What all nodes report of this version of a rule.
    pub fn of(&self, rule: &RuleId, version: Version) -> Groups {
        self.among(rule, version, |_, _| Some(""))
    }

    /// The same of some nodes: `region` says where a node is, and none if it is not known to use the
    /// version that it says it uses, the new one or the old one.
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
    /// Takes the sums apart as far as possible.
    fn nodes(&self) -> Vec<NodeFigures> {
        let one = |node: Option<&NodeId>, uses_new, [now, before]: [Figures; 2]| {
            let [now, before] =
                [now, before].map(|figures| Observed { figures, ..Observed::default() });
            NodeFigures { node: node.cloned(), uses_new, now, before, ..NodeFigures::default() }
        };
        let (mut nodes, mut rest) = (Vec::<NodeFigures>::new(), self.new.clone());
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
    /// Leaves out one of its nodes.
    fn remove(&mut self, one: &Single) {
        self.nodes = self.nodes.saturating_sub(1);
        self.now = self.now.since(&one.now);
        self.before = self.before.since(&one.before);
        if one.before.requests.answered == 0 {
            self.without_baseline = self.without_baseline.since(&one.now);
        }
    }
}
