//! The routing table: an immutable snapshot for the traffic threads, and the state from which the
//! control side builds the next one.
//!
//! A change costs O(changed rules). The state of a target is keyed by its address, replica and TLS
//! server name, because results for one server name do not apply to another. That state survives
//! changes of rules, and is dropped with the last rule that has the target.

mod groups;
mod names;
mod pools;
mod predecessors;
mod readings;
mod saved;
mod seats;
mod shared_lists;
mod targets;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Instant;

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use tradewind_balancer::sticky::CookieKey;
use tradewind_matching::expression::RegexRefused;
use tradewind_matching::table::{Route, Table};
use tradewind_model::ids::{ClusterId, RuleId, Version};
use tradewind_model::moment::WallTime;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::{Alternative, Rule};
use tradewind_telemetry::request_metrics::RequestMetrics;

use self::groups::RuleGroups;
use self::names::NameState;
use self::pools::PoolState;
use self::saved::Inherited;
use crate::routes::active::{
    ActiveRoute, ActiveRule, KnownTarget, RouteTraffic, RuleStats, Upstreams,
};
use crate::routes::auth_sources::AuthSources;
use crate::routes::checks::{Checks, PendingChecks, TargetCheck};
use crate::routes::elections::{Elections, Owner};
use crate::routes::policy::RecentPolicies;
use crate::routes::previous_rules::PreviousRulesState;
use crate::routes::protection::{ActiveProtection, RejectedVersion};
use crate::routes::readiness_state::Readiness;
use crate::routes::relay_routes::RelayRoutes;
use crate::routes::sites::Routes;
use crate::upstream::endpoint::TargetKey;

/// A rule to be activated, replaced or removed.
pub struct RouteChange {
    pub id: RuleId,
    pub version: Option<Version>,
    /// The new content of the rule, or `None` to remove it.
    pub rule: Option<Arc<Rule>>,
    pub created: WallTime,
}

/// The mutable state of the routing table, from which snapshots for the traffic threads are built.
pub struct RoutesState {
    table: Table<ActiveRule>,
    protection: ActiveProtection,
    previous: PreviousRulesState,
    pools: PoolState,
    names: NameState,
    targets: BTreeMap<TargetKey, Weak<KnownTarget>>,
    new_targets: Vec<Weak<KnownTarget>>,
    groups: RuleGroups,
    inherited: Inherited,
    /// Notified when peers have reported targets whose distance this node should measure.
    imported: Arc<Notify>,
    policies: RecentPolicies,
    checks: Checks,
    elections: Arc<Elections>,
    auth_sources: Arc<AuthSources>,
    /// The size of `targets` at which unused entries are next removed. Sweeping costs amortised
    /// O(1) per change.
    sweep_at: usize,
    published: Arc<ArcSwap<Routes>>,
    /// Whether rules have changed since the last snapshot was published. Such a change may still be
    /// incomplete.
    is_changing: AtomicBool,
    metrics: Arc<RequestMetrics>,
    region: Arc<str>,
    /// The node's availability zone, or empty.
    zone: Arc<str>,
    /// The targets that this node serves to other nodes, if it is a relay.
    relay_routes: Option<Arc<RelayRoutes>>,
    readiness: Arc<Readiness>,
    /// The cluster whose rules this node has. `cookie_key` is derived from it.
    cluster: Option<ClusterId>,
    cookie_key: CookieKey,
}

impl RoutesState {
    pub fn new(metrics: Arc<RequestMetrics>) -> RoutesState {
        let table = Table::new(rand::random());
        let protection = ActiveProtection::new(rand::random());
        let readiness = Arc::new(Readiness::new(""));
        let previous = PreviousRulesState::new();
        let elections = Arc::<Elections>::default();

        RoutesState {
            targets: BTreeMap::new(),
            new_targets: Vec::new(),
            groups: RuleGroups::default(),
            inherited: Inherited::default(),
            imported: Arc::default(),
            policies: RecentPolicies::default(),
            checks: Checks::default(),
            auth_sources: Arc::default(),
            sweep_at: SWEEP_MIN,
            published: Arc::new(ArcSwap::from_pointee(Routes::new(
                table.clone(),
                protection.clone(),
                previous.rules(),
                None,
                readiness.clone(),
                elections.clone(),
            ))),
            elections,
            table,
            protection,
            previous,
            pools: PoolState::default(),
            names: NameState::default(),
            is_changing: AtomicBool::new(false),
            metrics,
            region: Arc::default(),
            zone: Arc::default(),
            relay_routes: None,
            cluster: None,
            cookie_key: CookieKey::of(None),
            readiness,
        }
    }

    /// Sets the node's region. Call this before the first rule is applied, and before traffic
    /// threads start.
    pub fn set_region(&mut self, region: &str) {
        self.region = region.into();
        self.readiness = Arc::new(Readiness::new(region));
        self.publish();
    }

    /// Sets the node's availability zone. Call this before the first rule is applied.
    pub fn set_zone(&mut self, zone: &str) {
        self.zone = zone.into();
    }

    /// Sets the node's cluster, and recomputes the values of sticky cookies. All nodes of a cluster
    /// use the same values.
    pub fn set_cluster(&mut self, cluster: Option<ClusterId>) {
        if self.cluster == cluster {
            return;
        }

        self.cluster = cluster;
        self.cookie_key = CookieKey::of(cluster);
        for route in self.table.routes() {
            if let Some(sticky) = route.payload.upstreams.sticky() {
                let targets = route.payload.upstreams.iter().map(|it| &it.known.endpoint);
                sticky.set_values(targets, &self.cookie_key);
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

    /// The elections of the rules' exclusive roles.
    pub fn elections(&self) -> Arc<Elections> {
        self.elections.clone()
    }

    /// Applies changes to the next snapshot. Returns the rules that could not be activated, with
    /// the reasons. The previous versions of those rules stay active.
    pub fn apply(&mut self, mut changes: Vec<RouteChange>) -> Vec<(RuleId, String)> {
        self.is_changing.store(true, Relaxed);
        self.pools.take_pools(&mut changes);

        // Remove or compile each rule. A panic while compiling rejects only that rule.
        let mut rejected = Vec::new();
        for change in changes {
            match change.rule {
                None => {
                    if let Some(removed) = self.table.remove(&change.id) {
                        self.previous.replaced(&removed, has_requests(&removed), None);
                        self.protection.set_active(&change.id, None);
                        self.names.remove_active(&change.id);
                        self.set_election(Owner::Active(&change.id), None);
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
                        Err(_) => Err("internal error compiling the rule".to_owned()),
                    };
                    rejected.extend(inserted.err().map(|why| (change.id, why)));
                }
            }
        }

        self.join_changed_pools();

        // Forget unused targets whenever the number of targets has doubled.
        if self.targets.len() >= self.sweep_at {
            self.targets.retain(|_, known| known.strong_count() > 0);
            self.new_targets.retain(|known| known.strong_count() > 0);
            self.names.sweep();
            self.pools.lists.sweep(None);
            self.sweep_at = SWEEP_MIN.max(self.targets.len() * 2);
        }

        rejected
    }

    /// Sets the versions of a rule that this relay serves to other nodes, besides the active
    /// version. These versions have only targets in the relay's region, and never serve the relay's
    /// own clients.
    pub fn set_other_versions(&mut self, id: &RuleId, version: Option<Version>, rules: &[Rule]) {
        let Some(relay_routes) = self.relay_routes() else { return };
        let joined = self.pools.set_relayed(id, version, rules, &self.region);
        let routes: Vec<_> =
            joined.iter().filter_map(|rule| self.compile_relayed(id, version, rule)).collect();

        self.names.set_relayed(id, &routes, || (version, rules.to_vec()));
        self.set_election(Owner::Relayed(id), routes.last().map(Arc::as_ref));
        relay_routes.set_others(id, routes, Instant::now());
    }

    /// Compiles a version of a rule that serves only relayed requests.
    fn compile_relayed(
        &mut self,
        id: &RuleId,
        version: Option<Version>,
        rule: &Rule,
    ) -> Option<Arc<ActiveRoute>> {
        // Drop the match conditions and the request filters, which the sending node has already
        // applied. The relay then compiles no expressions and loads no keys.
        let alternatives = vec![Alternative::default()];
        let for_targets = rule.filters.iter().filter(|it| it.settings::<Passthrough>().is_some());
        let bare = Arc::new(Rule {
            alternatives,
            filters: for_targets.cloned().collect(),
            ..rule.clone()
        });

        let stats: Arc<RuleStats> = Arc::default();
        let upstreams = Upstreams::new(self.target_list(Owner::Relayed(id), rule), &stats, None);
        let policy = self.policies.of(id, &bare, &self.auth_sources);
        let payload = ActiveRule { upstreams, stats, policy, version };

        Route::compile(id.clone(), bare, WallTime(0), |_| payload).ok().map(Arc::new)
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

    /// Undoes `set_rejected` for a rule.
    pub fn clear_rejected(&mut self, id: &RuleId) {
        self.protection.clear_rejected(id);
    }

    /// The statistics of a rule's requests so far. They are empty if the rule does not exist.
    pub fn stats(&self, id: &RuleId) -> ObservedTraffic {
        self.table.route(id).map_or_else(ObservedTraffic::default, |route| route.observed())
    }

    /// Publishes a new snapshot to the traffic threads with one atomic swap.
    pub fn publish(&self) {
        self.is_changing.store(false, Relaxed);
        self.published.swap(Arc::new(self.snapshot())).replaced.cancel();
    }

    fn snapshot(&self) -> Routes {
        Routes::new(
            self.table.clone(),
            self.protection.clone(),
            self.previous.rules(),
            self.relay_routes(),
            self.readiness.clone(),
            self.elections.clone(),
        )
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
            self.previous.replaced(&replaced, has_requests(&replaced), Some(&route.rule));
        }

        self.pools.set_active(id, &written);
        self.update_indexes(&route);
        Ok(())
    }

    /// Updates the secondary indexes after a route was inserted into the table.
    fn update_indexes(&mut self, route: &Arc<ActiveRoute>) {
        self.protection.set_active(&route.id, Some(route));
        self.names.set_active(route);
        self.set_election(Owner::Active(&route.id), Some(route));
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

        let list = self.target_list(Owner::Active(id), rule);
        let group = self.groups.of(rule, &list);
        self.inherited.give_to_rule(id, &stats, group.as_deref());
        let upstreams = Upstreams::new(list, &stats, group);
        let policy = self.policies.of(id, rule, &self.auth_sources);
        if let Some(replaced) = self.table.route(id) {
            policy.filters.limits.succeed(&replaced.payload.policy.filters.limits);
        }

        ActiveRule { upstreams, stats, policy, version }
    }

    /// The signal that is notified of each new health check.
    pub(crate) fn checks_added(&self) -> Arc<Notify> {
        self.checks.added()
    }

    /// Removes and returns the new health checks, which the caller probes from now on.
    pub(crate) fn new_checks(&mut self) -> Vec<Weak<TargetCheck>> {
        self.checks.take_new()
    }

    /// The health checks without a result.
    pub(crate) fn pending_checks(&self) -> PendingChecks {
        self.checks.pending()
    }

    /// The results of active checks: the target, the probe, and whether the target is healthy.
    pub fn verdicts(&self) -> Vec<(String, String, bool)> {
        self.checks.verdicts()
    }

    /// The number of kept targets, including those that no rule has any more.
    #[cfg(test)]
    pub(crate) fn known_targets(&self) -> usize {
        self.targets.len()
    }
}

fn has_requests(route: &ActiveRoute) -> bool {
    route.payload.stats.counters.has_requests()
}

/// The minimum number of targets at which unused ones are swept out.
const SWEEP_MIN: usize = 64;
