//! Collects the load balancer's estimates for a hot restart, and gives those of the previous process
//! to the targets and rules as they appear.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tradewind_balancer::RuleGroup;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::estimates::{Estimates, RuleEstimates, TargetEstimates};

use super::RoutesState;
use crate::routes::active::{ActiveRoute, KnownTarget, RuleStats, Upstreams};

/// The most rules whose estimates are passed on. Each takes up to 2 kB for each of its localities.
const MAX_RULES: usize = 2_000;

/// The estimates of the previous process.
#[derive(Default)]
pub(super) struct Inherited {
    at: Moment,
    /// By `replica_identity`. Targets with the same address and other TLS settings share an entry.
    targets: HashMap<u64, TargetEstimates>,
    rules: HashMap<RuleId, RuleEstimates>,
}

impl Inherited {
    pub(super) fn give_to_target(&self, known: &KnownTarget) {
        if let Some(estimates) = self.targets.get(&known.replica_identity) {
            known.cell.restore(estimates, self.at);
        }
    }

    pub(super) fn give_to_rule(
        &mut self,
        id: &RuleId,
        stats: &RuleStats,
        group: Option<&RuleGroup>,
    ) {
        let Some(estimates) = self.rules.remove(id) else { return };
        stats.selector.restore(&estimates.own, self.at);
        if let Some((group, estimates)) = group.zip(estimates.of_group) {
            group.restore(&estimates, self.at);
        }
    }
}

impl RoutesState {
    /// The estimates of all targets, and of the rules with the most recent requests.
    pub fn estimates(&self, now: Moment, time: WallTime) -> Estimates {
        let choosing = self.table.routes().filter(|route| route.payload.upstreams.len() > 1);
        let mut routes = Vec::from_iter(
            choosing.filter_map(|it| Some((it.payload.stats.selector.last_sampled(now)?, it))),
        );
        routes.sort_by_key(|(sampled, _)| Reverse(*sampled));

        let mut groups = HashSet::new();
        let of_rule = |route: &ActiveRoute| {
            let group = match &route.payload.upstreams {
                Upstreams::Many(_, state) => state.group.as_ref(),
                Upstreams::One(..) | Upstreams::None => None,
            };
            let group = group.filter(|group| groups.insert(Arc::as_ptr(group)));
            RuleEstimates {
                rule: route.id.clone(),
                own: route.payload.stats.selector.save(now),
                of_group: group.and_then(|group| group.save(now)),
            }
        };
        let rules =
            routes.iter().take(MAX_RULES).map(|(_, route)| &***route).map(of_rule).collect();

        let of_target = |it: Arc<KnownTarget>| it.cell.save(it.replica_identity, now);
        Estimates { time, targets: self.states().filter_map(of_target).collect(), rules }
    }

    /// Sets the estimates from which new targets and rules start, instead of any earlier ones.
    pub fn inherit(&mut self, mut estimates: Estimates, now: Moment) {
        // Among the entries of one address, the last one stays.
        estimates.targets.sort_by_key(|target| (target.mean_ms.is_some(), target.samples));
        self.inherited = Inherited {
            at: now,
            targets: estimates.targets.into_iter().map(|it| (it.identity, it)).collect(),
            rules: estimates.rules.into_iter().map(|it| (it.rule.clone(), it)).collect(),
        };
    }
}
