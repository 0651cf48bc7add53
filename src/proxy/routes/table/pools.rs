//! Keeps the routes of rules that use pools up to date with those pools.
//!
//! Pool rules are not in the routing table. When a pool changes, only the routes that use it get new
//! targets, which they share. They keep their version, compiled expressions, filters and counters, and
//! the state of each target stays with its address.

use std::collections::BTreeSet;
use std::sync::Arc;

use tradewind_balancer::distance_hints::expect_distances;
use tradewind_matching::pools::{PoolUsers, Pools};
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::rule::pool::Pool;
use tradewind_model::rule::{Action, Rule};

use super::shared_lists::SharedLists;
use super::{RouteChange, RoutesState};
use crate::routes::active::{ActiveRoute, ActiveRule, RouteTraffic, TargetList, Upstreams};
use crate::routes::elections::Owner;

/// The pools of a node, and the rules that use them.
#[derive(Default)]
pub(super) struct PoolState {
    pools: Pools,
    active: PoolUsers<()>,
    pub(super) lists: SharedLists,
    /// The versions that a relay serves only to other nodes.
    relayed: PoolUsers<(Option<Version>, Vec<Rule>)>,
    /// The active rules whose pools have changed since their targets were compiled.
    outdated_active: BTreeSet<RuleId>,
    /// The rules served only to other nodes whose pools have changed since their targets were
    /// compiled.
    outdated_relayed: BTreeSet<RuleId>,
}

impl PoolState {
    /// Applies the pool rules in `changes`. Each such change is then turned into a removal, in case
    /// its id belonged to an ordinary rule before.
    ///
    /// Call this before applying the other changes, so that each rule is joined with its pools only
    /// once.
    pub(super) fn take_pools(&mut self, changes: &mut [RouteChange]) {
        for change in changes {
            match change.rule.as_deref() {
                Some(Rule { action: Action::Pool(pool), .. }) => {
                    self.set_pool(&change.id, Some(pool))
                }
                Some(_) => continue,
                None => self.set_pool(&change.id, None),
            }

            change.rule = None;
            self.active.remove(&change.id);
        }
    }

    /// Records that a rule has become active.
    pub(super) fn set_active(&mut self, id: &RuleId, rule: &Rule) {
        self.outdated_active.remove(id);
        self.active.set(id, rule.pool_names().cloned().collect(), || ());
        // Remove any pool with this id, because an earlier version of the rule may have been one.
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
                targets.retain(|target| target.is_relayed_by(region));
            }
            Rule { pools: None, ..rule }
        };
        rules.iter().map(served).filter(|rule| !rule.targets().is_empty()).collect()
    }

    fn set_pool(&mut self, id: &RuleId, pool: Option<&Pool>) {
        for name in self.pools.set(id, pool) {
            self.lists.sweep(Some(&name));
            self.outdated_active.extend(self.active.of(&name).cloned());
            self.outdated_relayed.extend(self.relayed.of(&name).cloned());
        }
    }
}

impl RoutesState {
    /// Whether any rule uses a pool. If so, a small change may recompile many rules.
    pub fn has_pool_users(&self) -> bool {
        !self.pools.active.is_empty() || !self.pools.relayed.is_empty()
    }

    /// The target list of a rule, including the targets of its pools. Similar rules share one list.
    pub(super) fn target_list(&mut self, owner: Owner<'_>, rule: &Rule) -> Arc<TargetList> {
        if let Some(list) = self.pools.lists.find(rule) {
            return list;
        }

        let mut joined = self.pools.pools.join(rule, &self.region).map(Box::new);
        if let Some(Rule { action: Action::Forward(targets), .. }) = joined.as_deref_mut() {
            expect_distances(targets, &self.region);
        }

        let list = self.compile_targets(owner, joined.as_deref().unwrap_or(rule));
        let list = Arc::new(TargetList { joined, ..list });
        self.pools.lists.add(rule, &list);
        list
    }

    /// Updates the targets of the rules whose pools have changed.
    pub(super) fn join_changed_pools(&mut self) {
        for id in std::mem::take(&mut self.pools.outdated_active) {
            if let Some(held) = self.table.route(&id).filter(|it| it.rule.pools.is_some()).cloned()
            {
                self.renew_targets(&held);
            }
        }

        for id in std::mem::take(&mut self.pools.outdated_relayed) {
            if let Some((version, rules)) = self.pools.relayed.source(&id).cloned() {
                self.set_other_versions(&id, version, &rules);
            }
        }
    }

    /// Replaces a route by one that has the present targets of its pools and names.
    pub(super) fn renew_targets(&mut self, held: &ActiveRoute) {
        let list = self.target_list(Owner::Active(&held.id), &held.rule);

        let mut rule = held.rule.clone();
        let mut departed = held.departed_stats();
        held.payload.stats.counters.add_stats(&mut departed, |address| !list.includes(address));
        if departed != held.departed_stats()
            && let Some(pools) = &mut Arc::make_mut(&mut rule).pools
        {
            pools.departed = Some(Box::new(departed));
        }

        let ActiveRule { stats, policy, version, .. } = &held.payload;
        let group = self.groups.of(&held.rule, &list);
        let payload = ActiveRule {
            upstreams: Upstreams::new(list, stats, group),
            stats: stats.clone(),
            policy: policy.clone(),
            version: *version,
        };

        let route = Arc::new(held.with_targets_of(rule, payload));
        self.table.insert(route.clone());
        self.update_indexes(&route);
    }
}

/// Adapts a rule that has a `home` to a node in `region`. Other rules are returned unchanged.
pub(super) fn localized(written: &Arc<Rule>, region: &str) -> Arc<Rule> {
    if written.home.is_none() {
        return written.clone();
    }

    let mut rule = Rule::clone(written);
    rule.locate_home(region);
    if let Action::Forward(targets) = &mut rule.action {
        expect_distances(targets, region);
    }
    Arc::new(rule)
}
