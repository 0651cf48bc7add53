//! Distinguishes a dead target from a target that only some nodes cannot reach, even if no other
//! node currently uses it.

use std::collections::BTreeSet;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::rule::{Rule, Target, ports};

use super::fleet_traffic::FleetTraffic;
use super::node_row::{NodeRow, NodeTraffic};
use super::rule_target::RuleTargetKey;

/// How far out of order the reports of different nodes may arrive.
const REPORT_SKEW: Duration = Duration::from_secs(2);
/// How long a target that times out must fail to be considered dead. This gives other nodes of its
/// region time to show that they can reach it.
const CONTRADICTION_TIME: Duration = Duration::from_secs(10);

/// Evidence that a seemingly unreachable target is healthy.
pub(super) struct Disputes<'a> {
    traffic: &'a FleetTraffic,
    /// The nodes that have stopped using a target which has since answered other nodes.
    cut_off: BTreeSet<&'a NodeId>,
    now: Moment,
}

impl<'a> Disputes<'a> {
    pub(super) fn new(traffic: &'a FleetTraffic, now: Moment) -> Disputes<'a> {
        let is_cut_off = |node: &NodeTraffic| {
            node.unused_targets.iter().any(|(key, (_, since))| {
                traffic.rule_target(key).and_then(|it| it.last_answer) > Some(*since + REPORT_SKEW)
            })
        };

        let cut_off =
            traffic.nodes(now).filter(|(_, node)| is_cut_off(node)).map(|(id, _)| id).collect();
        Disputes { traffic, cut_off, now }
    }

    /// Whether the fault is more likely in the network path of the reporting nodes than in the
    /// target.
    pub(super) fn distrusts_reporters(
        &self,
        key: &RuleTargetKey,
        target: &Target,
        since: Moment,
    ) -> bool {
        let Some(evidence) = self.traffic.rule_target(key) else { return false };
        let Some(reporters) = evidence.reporters() else { return false };
        if reporters.iter().all(|node| self.cut_off.contains(node)) {
            return true;
        }

        // A timeout across regions may be caused by the link, unless a node in the target's region
        // confirms it.
        let error = self.traffic.target_error(&target.address);
        if target.region.is_empty() || !matches!(error, None | Some(TargetError::ConnectTimeout)) {
            return false;
        }

        let local = self.traffic.nodes(self.now).filter(|(_, it)| it.region == target.region);
        let confirms: Vec<bool> = local.map(|(node, _)| reporters.contains(node)).collect();
        confirms.contains(&false)
            && (!confirms.contains(&true)
                || evidence.last_failure < Some(since + CONTRADICTION_TIME))
    }

    /// Whether the target passes the rule's health check at some node.
    pub(super) fn passes_elsewhere(&self, rule: &Rule, target: &Target) -> bool {
        let url = target.address.to_string();
        self.traffic.node_rows(self.now).any(|(_, NodeRow { last, watch })| {
            let NodeTraffic { region, window, .. } = last;
            let checks_it = ports::gets_traffic(rule, region, &watch.ports)
                && rule.nodes.selects(region, &Default::default())
                && rule.allows_region(region, &target.region)
                && target.address.is_reached_from(region);
            checks_it
                && watch.lists_all_checks
                && watch.is_reporting(*window, crate::detector::second(self.now))
                && watch.failing_checks.iter().all(|(failing, _)| *failing != url)
        })
    }
}
