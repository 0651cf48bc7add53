//! Tells a dead target from one that only some nodes cannot reach, although no other node uses it now.

use std::collections::BTreeSet;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_model::rule::{Rule, Target};

use super::fleet_traffic::{FleetTraffic, NodeTraffic, TargetPlace};

/// Reports of different nodes may cross by this much.
const REPORT_SKEW: Duration = Duration::from_secs(2);
/// A silent target has to fail for this long, in which other nodes of its region may reach it.
const CONTRADICTION_TIME: Duration = Duration::from_secs(10);

/// What speaks for the targets that get no request through.
pub(super) struct Disputes<'a> {
    traffic: &'a FleetTraffic,
    /// The nodes that have given up on a target which has answered others since.
    cut_off: BTreeSet<&'a NodeId>,
    now: Moment,
}

impl<'a> Disputes<'a> {
    pub(super) fn new(traffic: &'a FleetTraffic, now: Moment) -> Disputes<'a> {
        let is_cut_off = |node: &NodeTraffic| {
            node.troubled.iter().any(|(key, (_, since))| {
                traffic.evidence.last_answer(key) > Some(*since + REPORT_SKEW)
            })
        };
        let cut_off =
            traffic.nodes(now).filter(|(_, node)| is_cut_off(node)).map(|(id, _)| id).collect();
        Disputes { traffic, cut_off, now }
    }

    /// Whether the fault is more probably on the way from the nodes that report it.
    pub(super) fn doubts_witnesses(
        &self,
        key: &TargetPlace,
        target: &Target,
        since: Moment,
    ) -> bool {
        let Some(witnesses) = self.traffic.evidence.witnesses(key) else { return false };
        if witnesses.iter().all(|node| self.cut_off.contains(node)) {
            return true;
        }
        // Silence from another region may be that of the link, unless a node there confirms it.
        let error = self.traffic.outcomes.target_error(&target.address.to_string(), 0);
        if target.region.is_empty()
            || !matches!(error, None | Some(TargetError::ConnectTimeout | TargetError::Stalled))
        {
            return false;
        }
        let local = self.traffic.nodes(self.now).filter(|(_, it)| it.region == target.region);
        let confirms: Vec<bool> = local.map(|(node, _)| witnesses.contains(node)).collect();
        confirms.contains(&false)
            && (!confirms.contains(&true)
                || self.traffic.evidence.last_failure(key) < Some(since + CONTRADICTION_TIME))
    }

    /// Whether the target passes the rule's health check at some node.
    pub(super) fn passes_elsewhere(&self, rule: &Rule, target: &Target) -> bool {
        let url = target.address.to_string();
        self.traffic.nodes(self.now).any(|(node, NodeTraffic { region, window, .. })| {
            let checks_it = rule.nodes.selects(region, &Default::default())
                && rule.allows_region(region, &target.region)
                && target.address.is_reached_from(region);
            checks_it
                && self.traffic.outcomes.nodes.get(node).is_some_and(|watch| {
                    watch.lists_all_checks
                        && watch.is_reporting(*window, crate::detector::second(self.now))
                        && watch.failing_checks.iter().all(|(failing, _)| *failing != url)
                })
        })
    }
}
