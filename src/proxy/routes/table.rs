//! The routing table: an immutable snapshot for the traffic threads, and the state from which the
//! control side builds the next one.
//!
//! A change costs O(changed rules). The state of a target is kept by its address and TLS server
//! name: results for one name say nothing about another. It is kept when rules change, and dropped
//! with the last rule that has the target.

mod pools;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Instant;

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use tradewind_model::ids::{ClusterId, RuleId, Version};
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::latency::{AddressLatency, LatencyInfoRow};
use tradewind_model::reports::outcome_counts::Observed;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Alternative, Rule, Target, TargetAddress};
use tradewind_platform::telemetry::request_metrics::RequestMetrics;
use tradewind_routing::balance::handicap::Handicap;
use tradewind_routing::balance::prior::Prior;
use tradewind_routing::balance::sticky::CookieKey;
use tradewind_routing::balance::{Standing, TargetCell, hash, levels, sets};
use tradewind_routing::matching::expression::RegexRefused;
use tradewind_routing::matching::table::{Route, Table};

use self::pools::PoolState;
use crate::routes::active::{
    ActiveRoute, ActiveRule, RouteTargets, RouteTraffic, RuleStats, TargetList, TargetState,
    Upstream, Upstreams,
};
use crate::routes::auth_sources::AuthSources;
use crate::routes::checks::{Check, Checks, Pending};
use crate::routes::former::FormerRulesState;
use crate::routes::policy::RecentPolicies;
use crate::routes::protection::{Protection, RejectedVersion};
use crate::routes::readiness_state::Readiness;
use crate::routes::relay_routes::RelayRoutes;
use crate::routes::sites::Routes;
use crate::routes::steering::{RuleSteering, is_used_from_elsewhere};
use crate::upstream::endpoint::Endpoint;

/// A rule to be activated, replaced or removed.
pub struct RouteChange {
    pub id: RuleId,
    pub version: Option<Version>,
    /// `None` removes the rule.
    pub rule: Option<Arc<Rule>>,
    pub created: WallTime,
}

/// The control side's state of the routing table.
pub struct RoutesState {
    table: Table<ActiveRule>,
    protection: Protection,
    former: FormerRulesState,
    pools: PoolState,
    targets: BTreeMap<TargetKey, Weak<TargetState>>,
    policies: RecentPolicies,
    checks: Checks,
    auth_sources: Arc<AuthSources>,
    /// Targets at which unused ones are removed: amortised O(1) per change.
    sweep_at: usize,
    published: Arc<ArcSwap<Routes>>,
    metrics: Arc<RequestMetrics>,
    /// The region of this node.
    region: Arc<str>,
    /// Present if this node is a relay.
    relay_routes: Option<Arc<RelayRoutes>>,
    readiness: Arc<Readiness>,
    /// The cluster whose rules this node has, and the key of sticky cookies that follows from it.
    cluster: Option<ClusterId>,
    cookie_key: CookieKey,
}

/// An address, the TLS server name, whether the target is limited to HTTP/1.1, and its trusted CAs.
type TargetKey = (Arc<TargetAddress>, Option<Arc<str>>, bool, Option<TargetTrust>);

impl RoutesState {
    pub fn new(metrics: Arc<RequestMetrics>) -> RoutesState {
        let table = Table::new(rand::random());
        let protection = Protection::new(rand::random());
        let readiness = Arc::new(Readiness::new(""));
        let former = FormerRulesState::new();
        RoutesState {
            targets: BTreeMap::new(),
            policies: RecentPolicies::default(),
            checks: Checks::default(),
            auth_sources: Arc::default(),
            sweep_at: SWEEP_MIN,
            published: Arc::new(ArcSwap::from_pointee(Routes::new(
                table.clone(),
                protection.clone(),
                former.rules(),
                None,
                readiness.clone(),
            ))),
            table,
            protection,
            former,
            pools: PoolState::default(),
            metrics,
            region: Arc::default(),
            relay_routes: None,
            cluster: None,
            cookie_key: CookieKey::of(None),
            readiness,
        }
    }

    /// Says in which region the node is. Set it before the first rule, and before traffic threads start.
    pub fn set_region(&mut self, region: &str) {
        self.region = region.into();
        self.readiness = Arc::new(Readiness::new(region));
        self.publish();
    }

    /// Says to which cluster the node belongs, whose nodes agree on the values of sticky cookies.
    pub fn set_cluster(&mut self, cluster: Option<ClusterId>) {
        if std::mem::replace(&mut self.cluster, cluster) == cluster {
            return;
        }
        self.cookie_key = CookieKey::of(cluster);
        for route in self.table.routes() {
            if let Some(sticky) = route.payload.upstreams.sticky() {
                sticky.set_key(route.joined(), &self.cookie_key);
            }
        }
    }

    /// Makes this node serve the targets of its region to other nodes. Call it after `set_region` and
    /// before the first rule.
    pub fn serve_as_relay(&mut self) {
        self.relay_routes = Some(Arc::new(RelayRoutes::new(self.region.clone())));
        self.publish();
    }

    /// The targets that this node serves to other nodes, if it is a relay.
    pub fn relay_routes(&self) -> Option<Arc<RelayRoutes>> {
        self.relay_routes.clone()
    }

    /// Limits the memory of all compiled path expressions. Set it before the first rule.
    pub fn limit_expressions(&mut self, bytes: usize) {
        self.table.limit_expressions(bytes);
    }

    /// The snapshot that the traffic threads read.
    pub fn published(&self) -> Arc<ArcSwap<Routes>> {
        self.published.clone()
    }

    /// The password files, keys and auth services of the rules.
    pub fn auth_sources(&self) -> Arc<AuthSources> {
        self.auth_sources.clone()
    }

    /// Changes the next snapshot; returns the rules that could not be activated, with the reasons.
    /// Their last versions stay active.
    pub fn apply(&mut self, mut changes: Vec<RouteChange>) -> Vec<(RuleId, String)> {
        self.pools.take_pools(&mut changes);
        let mut rejected = Vec::new();
        for change in changes {
            match change.rule {
                None => {
                    if let Some(removed) = self.table.remove(&change.id) {
                        self.former.replaced(&removed, has_requests(&removed), None);
                        self.protection.set_active(&change.id, None);
                        self.metrics.forget(&change.id);
                        if let Some(relay_routes) = &self.relay_routes {
                            relay_routes.set_active(&change.id, None, Instant::now());
                        }
                    }
                }
                Some(rule) => {
                    let insert = || self.insert(&change.id, change.version, rule, change.created);
                    let inserted = match catch_unwind(AssertUnwindSafe(insert)) {
                        Ok(inserted) => inserted.map_err(|refused| refused.reason),
                        Err(_) => {
                            Err("an internal error occurred while the rule was compiled".to_owned())
                        }
                    };
                    rejected.extend(inserted.err().map(|why| (change.id, why)));
                }
            }
        }
        self.join_changed_pools();
        if self.targets.len() >= self.sweep_at {
            self.targets.retain(|_, known| known.strong_count() > 0);
            self.sweep_at = SWEEP_MIN.max(self.targets.len() * 2);
        }
        rejected
    }

    /// Sets the versions of a rule that this relay serves to other nodes besides the active one. They
    /// have only targets of its region, and take no requests of its own clients.
    pub fn set_other_versions(&mut self, id: &RuleId, version: Option<Version>, rules: &[Rule]) {
        let Some(relay_routes) = self.relay_routes() else { return };
        let rules = self.pools.set_relayed(id, version, rules, &self.region);
        let route = |rule: &Rule| {
            // The sender has matched and filtered the request: a relay needs no expressions or keys.
            let alternatives = vec![Alternative::default()];
            let bare = Arc::new(Rule { alternatives, filters: Vec::new(), ..rule.clone() });
            let stats: Arc<RuleStats> = Arc::default();
            let upstreams = Upstreams::new(self.target_list(id, rule), &stats);
            let policy = self.policies.of(id, &bare, &self.auth_sources);
            let payload = ActiveRule { upstreams, stats, policy, version };
            Route::compile(id.clone(), bare, WallTime(0), |_| payload).ok().map(Arc::new)
        };
        relay_routes.set_others(id, rules.iter().filter_map(route).collect(), Instant::now());
    }

    /// Records in the next snapshot that the newest version of a rule is rejected, so that the requests
    /// that it would protect are refused.
    pub fn set_rejected(&mut self, id: &RuleId, mut newest: RejectedVersion) {
        if let Some(readable) = &mut newest.readable {
            readable.rule.locate_home(&self.region);
        }
        let active = self.table.route(id).map(|route| &*route.rule);
        self.protection.set_rejected(id, newest, active);
    }

    /// Ends what `set_rejected` has recorded.
    pub fn clear_rejected(&mut self, id: &RuleId) {
        self.protection.clear_rejected(id);
    }

    /// What the requests of a rule were like so far; nothing where there is no such rule.
    pub fn figures(&self, id: &RuleId) -> Observed {
        self.table.route(id).map_or_else(Observed::default, |route| route.observed())
    }

    /// Publishes the snapshot to the traffic threads: one swap.
    pub fn publish(&self) {
        let (table, protection) = (self.table.clone(), self.protection.clone());
        let routes = Routes::new(
            table,
            protection,
            self.former.rules(),
            self.relay_routes(),
            self.readiness.clone(),
        );
        self.published.store(Arc::new(routes));
    }

    fn insert(
        &mut self,
        id: &RuleId,
        version: Option<Version>,
        written: Arc<Rule>,
        created: WallTime,
    ) -> Result<(), RegexRefused> {
        let rule = pools::localized(&written, &self.region);
        let activate = |rule: &Rule| self.activate(id, version, rule);
        let route = Arc::new(Route::compile(id.clone(), rule, created, activate)?);
        let replaced = self.table.route(id).cloned();
        self.table.try_insert(route.clone())?;
        if let Some(replaced) = replaced {
            self.former.replaced(&replaced, has_requests(&replaced), Some(&route.rule));
        }
        self.pools.set_active(id, &written);
        self.announce(&route);
        Ok(())
    }

    /// Passes a route that was put into the table to the indexes beside the table.
    fn announce(&mut self, route: &Arc<ActiveRoute>) {
        self.protection.set_active(&route.id, Some(route));
        if let Some(relay_routes) = &self.relay_routes {
            relay_routes.set_active(&route.id, Some(route), Instant::now());
        }
    }

    fn activate(&mut self, id: &RuleId, version: Option<Version>, rule: &Rule) -> ActiveRule {
        let held = self.table.route(id).map(|route| route.payload.stats.clone());
        let stats = held.unwrap_or_else(|| {
            let stats: Arc<RuleStats> = Arc::default();
            self.metrics.count(id.clone(), stats.clone());
            stats
        });
        let upstreams = Upstreams::new(self.target_list(id, rule), &stats);
        let policy = self.policies.of(id, rule, &self.auth_sources);
        if let Some(replaced) = self.table.route(id) {
            policy.filters.limits.succeed(&replaced.payload.policy.filters.limits);
        }
        ActiveRule { upstreams, stats, policy, version }
    }

    /// The list of a rule that has all of its targets.
    fn compile_targets(&mut self, id: &RuleId, rule: &Rule) -> TargetList {
        let steering = RuleSteering::of(rule, &self.region, &self.cookie_key);
        let weights = steering.as_ref().map(|it| levels::weights(rule, &it.placed));
        // A relay also checks the targets that only other nodes use, and reports the results.
        let serves_others = self.relay_routes.is_some()
            && is_used_from_elsewhere(rule.region_preferences(), &self.region);
        let sets = sets::number(rule.targets());
        let rule_hash = hash::identity(id.as_str().as_bytes());
        let mut upstreams = Vec::with_capacity(sets.len());
        for (index, (target, set)) in rule.targets().iter().zip(sets).enumerate() {
            let is_used = steering.as_ref().is_none_or(|it| it.placed[index].is_ok());
            let is_relayed = serves_others && target.address.via.as_ref() == Some(&self.region);
            let (known, check) = if is_used || is_relayed {
                let known = self.known(target, TargetTrust::of(rule));
                if !target.region.is_empty() {
                    known.cell.set_region(hash::quick(target.region.to_lowercase().as_bytes()));
                }
                known.endpoint.learned.rule.store(rule_hash, Relaxed);
                let check = self.checks.of_rule(rule, target, &known.endpoint, &known.cell);
                (known, check)
            } else {
                // It is not among `targets`, so that nothing probes it or asks peers about it.
                (new_state(target, Arc::new(target.address.clone()), None), None)
            };
            let weight = weights.as_ref().map_or(target.weight, |weights| weights[index]);
            upstreams.push(Upstream { known, check, weight, set });
        }
        let mut addresses: Box<[_]> =
            upstreams.iter().map(|it| it.known.endpoint.address.clone()).collect();
        addresses.sort();
        TargetList {
            upstreams: upstreams.into(),
            steering: steering.map(Box::new),
            joined: None,
            addresses,
        }
    }

    fn known(&mut self, target: &Target, trust: Option<&TargetTrust>) -> Arc<TargetState> {
        let address = Arc::new(target.address.clone());
        let key = (address, target.server_name.clone(), target.http1_only, trust.cloned());
        if let Some(known) = self.targets.get(&key).and_then(Weak::upgrade) {
            known.endpoint.learned.idle_limit.state(target.idle_timeout);
            if let Some(hint) = target.latency_hint {
                known.cell.hint(hint);
            }
            return known;
        }
        let known = new_state(target, key.0.clone(), trust);
        self.targets.insert(key, Arc::downgrade(&known));
        known
    }

    /// The latency estimates of all targets, one row per address.
    pub fn latency_rows(&self, now: Moment) -> Vec<LatencyInfoRow> {
        let mut rows: Vec<LatencyInfoRow> = self
            .targets
            .iter()
            .filter_map(|((address, ..), known)| Some((address, known.upgrade()?)))
            .filter_map(|(address, known)| Some((address, known.cell.readings(now)?)))
            .map(|(address, readings)| readings.row(address.to_string()))
            .collect();
        // For an address with several server names the one with the most samples is reported.
        rows.dedup_by(|next, kept| {
            let same = next.target == kept.target;
            if same && next.samples > kept.samples {
                std::mem::swap(next, kept);
            }
            same
        });
        rows
    }

    /// The addresses of targets, where they differ, by the target.
    pub fn address_rows(&self, now: Moment) -> BTreeMap<String, Vec<AddressLatency>> {
        let row = |known: Arc<TargetState>| {
            let addresses = known.endpoint.learned.addresses.differences(now);
            (!addresses.is_empty()).then(|| (known.endpoint.address.to_string(), addresses))
        };
        self.targets.values().filter_map(Weak::upgrade).filter_map(row).collect()
    }

    /// What speaks against targets, in plain words, by the target.
    pub fn handicaps(&self, now: Moment) -> BTreeMap<String, String> {
        let mut handicaps = BTreeMap::new();
        self.for_each_cell(|address, cell| {
            if let Some(handicap) = Handicap::of_target(cell, now) {
                handicaps.insert(address.to_string(), handicap.to_string());
            }
        });
        handicaps
    }

    /// The targets that are ejected for any rule, or on trial after that; in order, once per address.
    pub fn ejected(&self, now: Moment) -> Vec<Arc<TargetAddress>> {
        let mut ejected = BTreeSet::new();
        self.for_each_cell(|address, cell| {
            if matches!(cell.standing(now), Standing::Ejected | Standing::HalfOpen) {
                ejected.insert(address.clone());
            }
        });
        ejected.into_iter().collect()
    }

    /// Visits each target as all rules see it, and then as those see it that have ejected it.
    fn for_each_cell(&self, mut visit: impl FnMut(&Arc<TargetAddress>, &TargetCell)) {
        for known in self.targets.values().filter_map(Weak::upgrade) {
            visit(&known.endpoint.address, &known.cell);
        }
        for route in self.table.routes() {
            let cells = route.payload.cells();
            if !cells.has_ejected() {
                continue;
            }
            for Upstream { known, .. } in route.payload.upstreams.iter() {
                if let Some(own) = cells.own(&known.cell) {
                    visit(&known.endpoint.address, own);
                }
            }
        }
    }

    /// Notified of each new health check.
    pub(crate) fn checks_added(&self) -> Arc<Notify> {
        self.checks.added()
    }

    /// Removes and returns the new health checks, which the caller probes from now on.
    pub(crate) fn new_checks(&mut self) -> Vec<Weak<Check>> {
        self.checks.take_new()
    }

    /// The health checks without a result.
    pub fn unseen_checks(&self) -> Pending {
        self.checks.pending()
    }

    /// The results of active checks: the target, the probe, and whether the target is healthy.
    pub fn verdicts(&self) -> Vec<(String, String, bool)> {
        self.checks.verdicts()
    }

    /// The remaining retry budget of each rule that has used some of it recently; `limit` rules at
    /// the most.
    pub fn retry_budgets(&self, limit: usize, now: Moment) -> Vec<(RuleId, f64)> {
        let left = |route: &Arc<ActiveRoute>| {
            let policy = &route.rule.retry.budget;
            Some((route.id.clone(), route.payload.stats.budget.remaining(policy, now)?))
        };
        self.table.routes().filter_map(left).take(limit).collect()
    }

    /// The number of kept targets, including those that no rule has any more.
    #[cfg(test)]
    pub(crate) fn known_targets(&self) -> usize {
        self.targets.len()
    }

    /// Targets without a recent sample of this node; in order, once per server name.
    pub fn unknown_targets(&self, now: Moment) -> Vec<Arc<TargetAddress>> {
        let unknown = |known: Arc<TargetState>| !known.cell.is_sampled(now);
        self.targets
            .iter()
            .filter(|(_, known)| known.upgrade().is_some_and(unknown))
            .map(|((address, ..), _)| address.clone())
            .collect()
    }

    /// Targets without recent traffic; `limit` at the most.
    pub(crate) fn unvisited(&self, limit: usize, now: Moment) -> Vec<Arc<TargetState>> {
        let known = self.targets.values().filter_map(Weak::upgrade);
        let is_here =
            |known: &Arc<TargetState>| known.endpoint.address.is_reached_from(&self.region);
        known.filter(is_here).filter(|known| known.cell.is_unvisited(now)).take(limit).collect()
    }

    /// Uses the estimates of peers for targets without samples here; returns for how many.
    pub fn import(&self, priors: &BTreeMap<Arc<TargetAddress>, Prior>, now: Moment) -> usize {
        let mut taken = 0;
        if priors.is_empty() {
            // The usual case, in which the loop over all rules is skipped.
            return taken;
        }
        for route in self.table.routes() {
            let ActiveRule { upstreams, stats, .. } = &route.payload;
            let (mut told, mut sum) = (0u32, 0.0);
            for Upstream { known, .. } in upstreams.iter() {
                if let Some(prior) = priors.get(&known.endpoint.address) {
                    taken += usize::from(known.cell.import(prior, now));
                    (told, sum) = (told + 1, sum + prior.svc_ms);
                }
            }
            if told > 0 {
                stats.selector.import(sum / f64::from(told));
            }
        }
        taken
    }
}

/// The state of a target about which nothing has been learned.
fn new_state(
    target: &Target,
    address: Arc<TargetAddress>,
    trust: Option<&TargetTrust>,
) -> Arc<TargetState> {
    let text = address.to_string();
    let mut endpoint = Endpoint::new(address, target.server_name.clone(), target.http1_only);
    endpoint.trust = trust.cloned();
    endpoint.learned.idle_limit.state(target.idle_timeout);
    Arc::new(TargetState {
        endpoint,
        identity: hash::identity(text.as_bytes()),
        text: text.into_boxed_str(),
        tls_digests: Default::default(),
        cell: TargetCell::new(target.latency_hint),
    })
}

fn has_requests(route: &ActiveRoute) -> bool {
    route.payload.stats.counters.outcomes().requests > 0
}

/// Targets below which unused ones are never removed.
const SWEEP_MIN: usize = 64;
