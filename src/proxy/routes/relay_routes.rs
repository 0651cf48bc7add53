//! The targets that a relay serves to other nodes.
//!
//! A sending node may use a different version of a rule than the relay: during a rollout, because
//! `nodes` excludes the relay, or because a change has reached only one of them so far. A relay
//! therefore keeps every version that may be in use, separately from the routing table for its own
//! clients.
//!
//! Invariant: a request goes only to a target that its rule names for this region, either in a
//! current version or in one that was replaced less than `GRACE_PERIOD` ago.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use imbl::OrdMap;
use tradewind_model::hash;
use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::millis;
use tradewind_model::rule::Timeouts;

use crate::routes::active::{ActiveRoute, Upstream};
use crate::routes::health_report::FailingChecks;
use crate::upstream::endpoint::Endpoint;

/// How long a relay serves a version after it was replaced or deleted. A change reaches the other
/// nodes within seconds, even without an orchestrator.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The maximum number of replaced versions that are kept for one rule.
const MAX_REPLACED: usize = 8;

/// The versions of rules that have targets with `via` for the region of this relay.
pub struct RelayRoutes {
    region: Arc<str>,
    rules: ArcSwap<OrdMap<RuleId, Versions>>,
    /// When replaced versions expire, the earliest first. Writers of `rules` hold this lock.
    expiries: Mutex<VecDeque<(Instant, RuleId)>>,
    /// The failing health checks of the relayed targets.
    pub(crate) failing: FailingChecks,
}

#[derive(Clone, Default)]
struct Versions {
    /// The version that the relay's own clients use.
    active: Option<Arc<ActiveRoute>>,
    /// Current versions that only other nodes may use.
    others: Vec<Arc<ActiveRoute>>,
    /// Earlier versions and when they expire, the newest first.
    replaced: Vec<(Arc<ActiveRoute>, Instant)>,
}

impl RelayRoutes {
    pub(super) fn new(region: Arc<str>) -> RelayRoutes {
        RelayRoutes {
            region,
            rules: ArcSwap::default(),
            expiries: Mutex::default(),
            failing: FailingChecks::default(),
        }
    }

    /// The version of a rule that a relayed request uses, and the index of the target in it. Where
    /// several versions have the target, the one with the sender's `settings_digest` takes precedence.
    pub fn find(
        &self,
        id: &RuleId,
        target: &str,
        digest: Option<u64>,
    ) -> Option<(Arc<ActiveRoute>, usize)> {
        let rules = self.rules.load();
        let versions = rules.get(id)?;
        let replaced = versions.replaced.iter().map(|(route, _)| route);
        let mut found = versions.current().chain(replaced).flat_map(|route| {
            let named = self.served(route).filter(|(_, upstream)| *upstream.known.text == *target);
            named.map(move |(index, _)| (route, index))
        });

        let first = found.next()?;
        let same = found.find(|(route, index)| Some(settings_digest(route, *index)) == digest);
        let (route, index) = match same {
            Some(same) if Some(settings_digest(first.0, first.1)) != digest => same,
            _ => first,
        };
        Some((route.clone(), index))
    }

    /// Sets the version that the relay's own clients use.
    pub(super) fn set_active(&self, id: &RuleId, route: Option<&Arc<ActiveRoute>>, now: Instant) {
        let route = route.filter(|route| self.served(route).next().is_some());
        self.change(id, now, |versions| versions.active = route.cloned());
    }

    /// Sets the current versions that only other nodes may use.
    pub(super) fn set_others(&self, id: &RuleId, routes: Vec<Arc<ActiveRoute>>, now: Instant) {
        self.change(id, now, |versions| versions.others = routes);
    }

    /// Drops the versions whose grace period has ended, which also ends their health checks.
    pub fn expire(&self, now: Instant) {
        let mut expiries = self.lock();
        let expired = expiries.partition_point(|(until, _)| *until <= now);
        for (_, id) in expiries.drain(..expired) {
            let Some(mut versions) = self.rules.load().get(&id).cloned() else { continue };
            versions.replaced.retain(|(_, until)| now < *until);
            self.store(&id, versions);
        }
    }

    fn change(&self, id: &RuleId, now: Instant, edit: impl FnOnce(&mut Versions)) {
        let mut expiries = self.lock();
        let before = self.rules.load().get(id).cloned().unwrap_or_default();
        let mut after = before.clone();
        edit(&mut after);
        if before.is_empty() && after.is_empty() {
            return;
        }

        let until = now + GRACE_PERIOD;
        let candidates = before.current().map(|route| (route.clone(), until));
        let candidates = candidates.chain(before.replaced.iter().cloned());

        // An old version is kept only if newer ones lack one of its targets. Most edits change no
        // target.
        let mut covered: BTreeSet<_> = after.current().flat_map(|route| self.keys(route)).collect();
        after.replaced.clear();
        for (route, until) in candidates {
            let added: Vec<_> = self.keys(&route).filter(|key| !covered.contains(key)).collect();
            if !added.is_empty() && after.replaced.len() < MAX_REPLACED {
                covered.extend(added);
                after.replaced.push((route, until));
            }
        }

        if !after.replaced.is_empty() {
            expiries.push_back((until, id.clone()));
        }
        self.store(id, after);
    }

    fn store(&self, id: &RuleId, versions: Versions) {
        let mut rules = OrdMap::clone(&self.rules.load());
        if versions.is_empty() {
            rules.remove(id);
        } else {
            rules.insert(id.clone(), versions);
        }
        self.rules.store(Arc::new(rules));
    }

    /// The targets of a version that other nodes reach through this relay, with their indexes.
    fn served<'r>(&self, route: &'r ActiveRoute) -> impl Iterator<Item = (usize, &'r Upstream)> {
        let all = route.payload.upstreams.iter().enumerate();
        all.filter(|(_, it)| it.known.endpoint.relay_region() == Some(&self.region))
    }

    /// The identity and the settings digest of each target that this relay serves for `route`. They
    /// show whether a newer version has all the targets of an older one.
    fn keys(&self, route: &ActiveRoute) -> impl Iterator<Item = (u64, u64)> {
        let served = self.served(route);
        served.map(|(index, upstream)| (upstream.known.identity, settings_digest(route, index)))
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Instant, RuleId)>> {
        self.expiries.locked()
    }
}

impl Versions {
    fn current(&self) -> impl Iterator<Item = &Arc<ActiveRoute>> {
        self.active.iter().chain(&self.others)
    }

    fn is_empty(&self) -> bool {
        self.current().next().is_none() && self.replaced.is_empty()
    }
}

/// The digests of a target's TLS server name and trust settings. A missing setting has the digest
/// 0.
#[derive(Debug)]
pub(super) struct TlsDigests {
    server_name: u64,
    trust: u64,
}

impl TlsDigests {
    fn of(endpoint: &Endpoint) -> TlsDigests {
        let digest = |text: &str| hash::identity(text.as_bytes());
        TlsDigests {
            server_name: endpoint.server_name.as_deref().map_or(0, digest),
            trust: endpoint.trust.as_ref().map_or(0, |trust| digest(trust.as_str())),
        }
    }
}

/// A digest of the settings that a relay applies to requests for a target. Nodes that use the same
/// version of the rule compute the same digest.
pub(crate) fn settings_digest(route: &ActiveRoute, index: usize) -> u64 {
    let Upstream { known, check, .. } = &route.payload.upstreams[index];
    let Timeouts { connect, per_try, idle, .. } = route.rule.timeouts;
    let tls = known.tls_digests.get_or_init(|| TlsDigests::of(&known.endpoint));
    let settings = [
        check.as_ref().map_or(0, |check| check.id),
        tls.server_name,
        u64::from(known.endpoint.http1_only),
        millis(connect),
        millis(per_try),
        millis(idle),
        route.rule.limits.max_request_body.unwrap_or(u64::MAX),
    ];

    let policy = &route.payload.policy;
    let flags = u64::from(policy.passthrough.is_some())
        | u64::from(!policy.forwarding.reuses_connections) << 1
        | u64::from(policy.forwarding.closes_with_target) << 2;
    // Nodes compare this digest, so its formula is part of the protocol. The settings that are
    // combined by XOR are 0 by default, and then leave the digest unchanged.
    hash::identity(settings.map(u64::to_be_bytes).as_flattened()) ^ tls.trust ^ flags
}
