//! Keeps the routes of rules that use pools up to date with those pools.
//!
//! Pool rules are not in the routing table. When a pool changes, only the routes that use it get new
//! targets. They keep their version, compiled expressions, filters and counters, and the state of each
//! target stays with its address.

use std::collections::BTreeSet;
use std::sync::Arc;

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::pool::Pool;
use tradewind_model::rule::{Action, Rule};
use tradewind_model::traffic::Figures;
use tradewind_routing::distance_hints::expect_distances;
use tradewind_routing::pools::{PoolUsers, Pools};

use super::{RouteChange, RoutesState};
use crate::routes::active::{ActiveRoute, ActiveRule, RouteTraffic};

/// The pools of a node, and the rules that use them as they were written.
#[derive(Default)]
pub(super) struct PoolState {
    pools: Pools,
    active: PoolUsers<Arc<Rule>>,
    /// The versions that a relay serves only to other nodes.
    relayed: PoolUsers<(Option<Version>, Vec<Rule>)>,
    /// The rules of `active` whose pools have changed since they were joined.
    outdated_active: BTreeSet<RuleId>,
    /// The same for `relayed`.
    outdated_relayed: BTreeSet<RuleId>,
}

impl PoolState {
    /// Takes the pools out of `changes`. What remains of a pool rule is the removal of a route with
    /// its id. This comes first, so that the other rules are joined only once.
    pub(super) fn take_pools(&mut self, changes: &mut [RouteChange]) {
        for change in changes {
            match change.rule.as_ref().map(|rule| &rule.action) {
                Some(Action::Pool(pool)) => self.set_pool(&change.id, Some(pool)),
                Some(_) => continue,
                None => self.set_pool(&change.id, None),
            }
            change.rule = None;
            self.active.remove(&change.id);
        }
    }

    /// The rule as a node in `region` uses it: with the targets of its pools, and knowing whether it
    /// is at home.
    pub(super) fn localized(&self, written: &Arc<Rule>, region: &str) -> Arc<Rule> {
        let mut rule = match self.pools.join(written, region) {
            Some(joined) => joined,
            None if written.home.is_some() => Rule::clone(written),
            None => return written.clone(),
        };
        rule.locate_home(region);
        if let Action::Forward(targets) = &mut rule.action {
            expect_distances(targets, region);
        }
        Arc::new(rule)
    }

    /// Records that a rule has become active.
    pub(super) fn set_active(&mut self, id: &RuleId, written: Arc<Rule>) {
        self.outdated_active.remove(id);
        self.active.set(id, written.pool_names().cloned().collect(), || written);
        // An earlier version may have been a pool.
        self.set_pool(id, None);
    }

    /// Records the versions of a rule that a relay in `region` serves to other nodes. Returns them with
    /// those targets of their pools that are reached through this relay.
    pub(super) fn set_relayed(
        &mut self,
        id: &RuleId,
        version: Option<Version>,
        rules: &[Rule],
        region: &str,
    ) -> Vec<Rule> {
        let names = rules.iter().flat_map(Rule::pool_names).cloned().collect();
        self.relayed.set(id, names, || (version, rules.to_vec()));
        let served = |rule: &Rule| {
            let mut rule = self.pools.join(rule, region).unwrap_or_else(|| rule.clone());
            if let Action::Forward(targets) = &mut rule.action {
                targets.retain(|target| target.address.via.as_deref() == Some(region));
            }
            Rule { pools: None, ..rule }
        };
        rules.iter().map(served).filter(|rule| !rule.targets().is_empty()).collect()
    }

    fn set_pool(&mut self, id: &RuleId, pool: Option<&Pool>) {
        for name in self.pools.set(id, pool) {
            self.outdated_active.extend(self.active.of(&name).cloned());
            self.outdated_relayed.extend(self.relayed.of(&name).cloned());
        }
    }
}

impl RoutesState {
    /// Whether any rule uses a pool, so that a small change may compile many rules.
    pub fn has_pool_users(&self) -> bool {
        !self.pools.active.is_empty() || !self.pools.relayed.is_empty()
    }

    /// Gives the rules whose pools have changed their new targets.
    pub(super) fn join_changed_pools(&mut self) {
        for id in std::mem::take(&mut self.pools.outdated_active) {
            let written = self.pools.active.source(&id);
            let (Some(written), Some(held)) = (written, self.table.route(&id).cloned()) else {
                continue;
            };
            let mut rule = self.pools.localized(written, &self.region);
            let departed = departed_figures(&held, &rule);
            if let Some(pools) = &mut Arc::make_mut(&mut rule).pools {
                pools.departed = (departed != Figures::default()).then(|| Box::new(departed));
            }
            let ActiveRule { stats, policy, version, .. } = &held.payload;
            let payload = ActiveRule {
                upstreams: self.upstreams(&id, &rule, stats),
                stats: stats.clone(),
                policy: policy.clone(),
                version: *version,
            };
            let route = Arc::new(held.with_targets_of(rule, payload));
            self.table.insert(route.clone());
            self.announce(&route);
        }
        for id in std::mem::take(&mut self.pools.outdated_relayed) {
            if let Some((version, rules)) = self.pools.relayed.source(&id).cloned() {
                self.set_other_versions(&id, version, &rules);
            }
        }
    }
}

/// The figures of the targets that a route has had, and that `next` no longer has.
fn departed_figures(route: &ActiveRoute, next: &Rule) -> Figures {
    let staying: BTreeSet<_> = next.targets().iter().map(|target| &target.address).collect();
    route.figures_of_targets(|upstream| !staying.contains(&*upstream.known.endpoint.address))
}
