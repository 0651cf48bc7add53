//! Compiles the targets of a rule into the list that requests choose from, and finds the state of each.

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tradewind_balancer::hash::quick;
use tradewind_balancer::levels::Level;
use tradewind_balancer::{TargetCell, levels};
use tradewind_model::hash;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Rule, Target, sets};

use super::RoutesState;
use super::predecessors::PreviousTargets;
use crate::routes::active::{KnownTarget, ResolvedName, TargetList, Upstream};
use crate::routes::checks::HostCheck;
use crate::routes::elections::Owner;
use crate::routes::last_error::LastError;
use crate::routes::route_targets::region_hash;
use crate::routes::steering::{RuleSteering, is_used_from_elsewhere};
use crate::upstream::endpoint::{Endpoint, RelayFallback, TargetKey};
use crate::upstream::names::Replica;

impl RoutesState {
    /// Compiles the target list of a rule, which must already be joined with its pools.
    pub(super) fn compile_targets(&mut self, owner: Owner<'_>, rule: &Rule) -> TargetList {
        let (Owner::Active(id) | Owner::Relayed(id)) = owner;

        // Look up the replicas, the failover levels and the sets of the targets.
        let resolve = |target: &Target| self.names.resolved(&target.address, &self.region);
        let names: Vec<_> = rule.targets().iter().map(resolve).collect();

        let steering = RuleSteering::of(rule, &self.region, &self.zone);
        let weights = steering.as_ref().map(|it| levels::weights(rule, &it.placed));
        // A relay also checks the targets that only other nodes use, and reports the results.
        let serves_others = self.relay_routes.is_some()
            && is_used_from_elsewhere(rule.region_preferences(), &self.region);

        let sets = sets::number(rule.targets());
        let rule_hash = hash::identity(id.as_str().as_bytes());
        let replaced = rule.health.active.as_ref().and_then(|_| self.table.route(id)).cloned();
        let predecessors = replaced.as_deref().map(PreviousTargets::of).unwrap_or_default();

        // Create an upstream for each replica, with its shared state and its health check.
        let mut upstreams = Vec::with_capacity(sets.len());
        let mut target_indexes = Vec::with_capacity(sets.len());
        for (index, target) in rule.targets().iter().enumerate() {
            let level = steering.as_ref().map_or(Ok(Level::default()), |it| it.placed[index]);
            let is_relayed = serves_others && target.is_relayed_by(&self.region);
            let replicas = replicas(names[index].as_ref());

            for replica in &replicas {
                let (known, check) = if level.is_ok() || is_relayed {
                    let known = self.state_of(target, replica, rule);
                    known.endpoint.learned.rule.store(rule_hash, Relaxed);
                    let check = self.check_of(target, &known, rule);
                    (known, check)
                } else {
                    // A left-out target is not added to `self.targets`, so that nothing probes it
                    // or asks peers about it.
                    let cell = TargetCell::new(target.latency_hint);
                    (new_state(endpoint(target, None, None), (cell, LastError::default())), None)
                };

                upstreams.push(Upstream {
                    known,
                    check,
                    role: None,
                    weight: weights.as_ref().map_or(target.weight, |weights| weights[index]),
                    set: sets[index],
                    has_siblings: replicas.len() > 1,
                    unchecked: predecessors.unchecked(target, level.unwrap_or_default()),
                });
                target_indexes.push(index);
            }
        }

        self.assign_seats(owner, rule, &mut upstreams, &target_indexes);

        // Extend the levels and the sticky cookie to the replicas.
        let steering = steering.map(|steering| steering.of_replicas(&target_indexes));
        if upstreams.len() == sets.len() {
            target_indexes.clear();
        }

        let endpoints = upstreams.iter().map(|it| &it.known.endpoint);
        if let Some(sticky) = steering.as_ref().and_then(|it| it.sticky.as_ref()) {
            sticky.set_values(endpoints.clone(), &self.cookie_key);
        }

        let mut addresses: Vec<_> = endpoints.map(|it| it.address.clone()).collect();
        addresses.sort();
        addresses.dedup();

        let list = TargetList {
            needs_zone: self.zone.is_empty() && self.has_zones_in_region(rule),
            has_relayed: addresses.iter().any(|it| it.via.is_some()),
            upstreams: upstreams.into(),
            steering: steering.map(Box::new),
            joined: None,
            target_indexes: target_indexes.into(),
            pool_identities: if sets.contains(&None) {
                Box::default()
            } else {
                pool_identities(rule)
            },
            names: names.into_iter().flatten().collect(),
            addresses: addresses.into(),
        };
        if list.has_zones() {
            self.set_zones(&list, rule);
        }
        list
    }

    /// The state that all rules share for a target, or for one of its replicas.
    fn state_of(
        &mut self,
        target: &Target,
        replica: &Option<Arc<Replica>>,
        rule: &Rule,
    ) -> Arc<KnownTarget> {
        let trust = TargetTrust::of(rule);
        let fallback = target.has_fallback.then(|| Arc::<str>::from(target.region.as_str()));
        let address = Arc::new(target.address.clone());
        let ip = replica.as_ref().and_then(|replica| replica.ip);
        let key = (
            address,
            target.server_name.clone(),
            target.http1_only,
            trust.cloned(),
            fallback.clone(),
            ip,
        );

        // Find the state under this key, or create it.
        let known = self.targets.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let mut endpoint = endpoint(target, replica.clone(), trust);
            endpoint.fallback = fallback.map(|region| Arc::new(RelayFallback { region }));
            let learned = replica.as_ref().map(|_| self.state_of_new_replica(&endpoint));
            let learned = learned.unwrap_or_else(|| (TargetCell::new(None), LastError::default()));
            let known = new_state(endpoint, learned);
            self.inherited.give_to_target(&known);
            self.targets.insert(key, Arc::downgrade(&known));
            self.new_targets.push(Arc::downgrade(&known));
            known
        });

        // Apply this rule's settings for the target.
        known.endpoint.learned.idle_limit.set_configured(target.idle_timeout);
        if !target.region.is_empty() {
            known.cell.set_region(region_hash(&target.region));
        }
        if let Some(hint) = target.latency_hint {
            known.cell.hint(hint);
        }

        known
    }

    fn check_of(
        &mut self,
        target: &Target,
        known: &KnownTarget,
        rule: &Rule,
    ) -> Option<Arc<HostCheck>> {
        let is_here = target.address.is_reached_from(&self.region);
        self.checks.of_rule(rule, target.priority, &known.endpoint, &known.cell, is_here)
    }

    fn has_zones_in_region(&self, rule: &Rule) -> bool {
        let mut with_zone = rule.targets().iter().filter(|target| target.zone.is_some());
        with_zone.any(|target| target.region.eq_ignore_ascii_case(&self.region))
    }

    /// Records the zone of each target of a list in its load balancing state.
    fn set_zones(&self, list: &TargetList, rule: &Rule) {
        for (index, upstream) in list.upstreams.iter().enumerate() {
            let target = &rule.targets()[list.target_index(index)];
            let zone = target.zone.as_ref().map(|zone| quick(zone.to_lowercase().as_bytes()));
            upstream
                .known
                .cell
                .set_zone(zone.unwrap_or(0), target.is_in_zone(&self.region, &self.zone));
        }
    }

    /// Creates the load balancing state of a new replica.
    ///
    /// If it is the name's only replica, it inherits what was learned before the name was resolved.
    /// Otherwise it shares the name's state with its siblings, and is assumed to be as far away as
    /// they are. The first replica takes over the last error, because the request that resolved the
    /// name may still fail.
    fn state_of_new_replica(&self, endpoint: &Endpoint) -> (TargetCell, LastError) {
        let with = |ip: Option<IpAddr>| -> TargetKey {
            let (address, server_name, http1_only, trust, fallback, _) = endpoint.key();
            (address, server_name, http1_only, trust, fallback, ip)
        };
        let of_name = self.targets.range(with(None)..=with(Some([u8::MAX; 16].into())));
        let others: Vec<_> = of_name.filter_map(|(_, known)| known.upgrade()).collect();

        let mut last_error = LastError::default();
        if let [only] = &others[..]
            && only.endpoint.ip().is_none()
        {
            last_error = only.last_error.clone();
            if endpoint.replica_count() == 1 {
                return (only.cell.share(), last_error);
            }
        }

        let name = others.iter().find_map(|it| it.cell.name());
        let cell = name.unwrap_or(&TargetCell::new(None)).new_replica();
        let net_ms = others.iter().map(|it| it.cell.net_ms()).find(|ms| *ms > 0.0);
        if let Some(net) = net_ms.and_then(|ms| Duration::try_from_secs_f64(ms / 1e3).ok()) {
            cell.hint(net);
        }
        (cell, last_error)
    }
}

fn pool_identities(joined: &Rule) -> Box<[Option<u64>]> {
    let origins = joined.pools.iter().flat_map(|pools| &pools.origins);
    let pools = origins.map(|origin| origin.added_by.as_ref().map(|(pool, _)| pool.group()));
    pools.map(|pool| Some(hash::identity(pool?.as_bytes()))).collect()
}

/// Returns one entry for each endpoint of a target. A target without a DNS name has a single
/// `None`, and an unresolved name has one replica without an address.
fn replicas(name: Option<&ResolvedName>) -> Vec<Option<Arc<Replica>>> {
    let Some((name, ips)) = name else { return vec![None] };
    let ips = ips.iter().copied().map(Some).chain(ips.is_empty().then_some(None));
    ips.map(|ip| Some(Replica::new(name.clone(), ip))).collect()
}

fn endpoint(
    target: &Target,
    replica: Option<Arc<Replica>>,
    trust: Option<&TargetTrust>,
) -> Endpoint {
    let address = Arc::new(target.address.clone());
    let mut endpoint = Endpoint::new(address, target.server_name.clone(), target.http1_only);
    endpoint.trust = trust.cloned();
    endpoint.at(replica)
}

fn new_state(endpoint: Endpoint, (cell, last_error): (TargetCell, LastError)) -> Arc<KnownTarget> {
    let text = endpoint.address.to_string();
    let identity = hash::identity(text.as_bytes());
    let of_replica = |ip| hash::identity(format!("{text} {ip}").as_bytes());

    Arc::new(KnownTarget {
        identity,
        replica_identity: endpoint.ip().map_or(identity, of_replica),
        endpoint,
        text: text.into_boxed_str(),
        tls_digests: Default::default(),
        last_error,
        cell,
    })
}
