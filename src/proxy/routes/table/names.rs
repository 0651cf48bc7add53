//! Updates routes when the replicas behind the DNS names of their targets change.
//!
//! A name is like a pool that the node fills itself. It is resolved for the first connection, and
//! kept up to date for as long as there are connections. A *watched* name is resolved even without
//! requests. A name is watched if a rule checks its replicas, binds clients to them, or closes
//! connections when a replica goes away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tradewind_matching::pools::PoolUsers;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::rule::{Balance, Rule, TargetAddress};

use super::RoutesState;
use crate::routes::active::{ActiveRoute, KnownTarget, ResolvedName};
use crate::upstream::endpoint::TargetKey;
use crate::upstream::names::{NameChanges, NameKey, TargetName};

/// The host names of a node's targets, and the rules that use them.
#[derive(Default)]
pub(super) struct NameState {
    all: BTreeMap<NameKey, Weak<TargetName>>,
    watched: BTreeMap<NameKey, Weak<TargetName>>,
    changes: Arc<NameChanges>,
    active: PoolUsers<(), NameKey>,
    /// The versions that a relay serves only to other nodes.
    relayed: PoolUsers<(Option<Version>, Vec<Rule>), NameKey>,
    /// The replicas that have disappeared from DNS, and when. Their state is kept, because some
    /// resolvers return only a subset of the addresses each time.
    departed: BTreeMap<TargetKey, (Arc<KnownTarget>, Instant)>,
}

impl NameState {
    /// The DNS name of a target with its current replicas. `None` if the target is an IP address,
    /// or only a relay resolves it.
    pub(super) fn resolved(
        &mut self,
        address: &TargetAddress,
        region: &str,
    ) -> Option<ResolvedName> {
        if address.literal().is_some() || !address.is_reached_from(region) {
            return None;
        }

        let key = TargetName::key_of(address);
        let known = self.all.entry(key.clone()).or_default();
        let name = known.upgrade().unwrap_or_else(|| TargetName::new(key, self.changes.clone()));
        *known = Arc::downgrade(&name);
        let replicas = name.replicas();
        Some((name, replicas))
    }

    /// Records that a route is in the table.
    pub(super) fn set_active(&mut self, route: &ActiveRoute) {
        let names = self.used_by(route);
        self.active.set(&route.id, names, || ());
    }

    pub(super) fn remove_active(&mut self, id: &RuleId) {
        self.active.remove(id);
    }

    /// Records the routes that a relay serves only to other nodes. `source` returns the rules that
    /// they were compiled from.
    pub(super) fn set_relayed(
        &mut self,
        id: &RuleId,
        routes: &[Arc<ActiveRoute>],
        source: impl FnOnce() -> (Option<Version>, Vec<Rule>),
    ) {
        let names = routes.iter().flat_map(|route| self.used_by(route)).collect();
        self.relayed.set(id, names, source);
    }

    /// Forgets the names that no target has any more.
    pub(super) fn sweep(&mut self) {
        self.all.retain(|_, name| name.strong_count() > 0);
    }

    /// Returns the DNS names of a route's targets, and starts watching them if the route needs
    /// that.
    fn used_by(&mut self, route: &ActiveRoute) -> Vec<NameKey> {
        let mut names: Vec<_> = route.payload.upstreams.names().collect();
        names.dedup_by_key(|name| Arc::as_ptr(name));

        let Rule { health, balance, .. } = &*route.rule;
        if health.active.is_some()
            || route.payload.policy.forwarding.closes_with_target
            || route.rule.sticky().is_some()
            || matches!(balance, Balance::Hash(_))
        {
            for name in &names {
                self.watched.insert(name.key.clone(), Arc::downgrade(name));
                self.changes.notify.notify_one();
            }
        }

        names.into_iter().map(|name| name.key.clone()).collect()
    }
}

impl RoutesState {
    /// The signal for changed replicas and for new names to watch.
    pub(crate) fn name_changes(&self) -> Arc<NameChanges> {
        self.names.changes.clone()
    }

    /// The names that are resolved whether or not they have requests.
    pub(crate) fn watched_names(&mut self) -> Vec<Arc<TargetName>> {
        self.names.watched.retain(|_, name| name.strong_count() > 0);
        self.names.watched.values().filter_map(Weak::upgrade).collect()
    }

    /// Rebuilds and publishes the routes whose DNS names have changed replicas.
    pub(crate) fn follow_names(&mut self, now: Instant) {
        let names = &mut self.names;
        names.departed.retain(|_, (_, since)| now.duration_since(*since) < DEPARTED_RETENTION);

        // Find the rules that use a changed name.
        let changed = names.changes.take();
        let active: BTreeSet<_> =
            changed.iter().flat_map(|it| names.active.of(it)).cloned().collect();
        let relayed: BTreeSet<_> =
            changed.iter().flat_map(|it| names.relayed.of(it)).cloned().collect();

        // Rebuild their targets, and keep the state of replicas that have disappeared.
        for id in &active {
            let Some(route) = self.table.route(id).cloned() else { continue };
            for known in route.payload.upstreams.iter().map(|upstream| &upstream.known) {
                if known.endpoint.ip().is_some() && !known.endpoint.is_current() {
                    self.names.departed.insert(known.endpoint.key(), (known.clone(), now));
                }
            }
            self.renew_targets(&route);
        }

        for id in relayed {
            if let Some((version, rules)) = self.names.relayed.source(&id).cloned() {
                self.set_other_versions(&id, version, &rules);
            }
        }

        // Publish the routes, unless a change of rules is under way. That change will publish them
        // when it is complete.
        if !active.is_empty() && !self.is_changing.load(Relaxed) {
            let mut routes = self.snapshot();
            routes.published = self.published.load().published;
            self.published.swap(Arc::new(routes)).replaced.cancel();
        }
    }
}

/// For how long the measurements of a replica are kept after its name has lost it. Some resolvers
/// return a changing subset of the addresses, so the replica may come back.
const DEPARTED_RETENTION: Duration = Duration::from_mins(3);
