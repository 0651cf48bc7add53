//! Combines rules with the sites of a host.
//!
//! A site has settings for all rules of its hosts. A request for such a host uses a copy of its
//! rule, which is made for the first such request. The copy has the rule's targets and counters,
//! and the settings of both the rule and the sites. The copies belong to one snapshot of the
//! routing table, and are dropped with it.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use imbl::OrdMap;
use tokio_util::sync::CancellationToken;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::reservations::Reservation;
use tradewind_matching::table::{Matched, Table};
use tradewind_model::ids::RuleId;

use crate::routes::active::{ActiveRoute, ActiveRule, RouteTraffic};
use crate::routes::elections::Elections;
use crate::routes::policy::RulePolicy;
use crate::routes::previous_rules::PreviousRules;
use crate::routes::protection::{ActiveProtection, FurtherProtection};
use crate::routes::readiness_state::Readiness;
use crate::routes::relay_routes::RelayRoutes;

/// A snapshot of the routing table, with a cache of its rules combined with their sites.
pub struct Routes {
    table: Table<ActiveRule>,
    protection: ActiveProtection,
    within_sites: ArcSwap<OrdMap<Key, Arc<ActiveRoute>>>,
    only_forwarding_rule: OnceLock<Option<RuleId>>,
    /// The rule versions that were recently deleted, or whose `match` has changed.
    pub(crate) previous: PreviousRules,
    /// The targets that this node serves to other nodes, if it is a relay.
    pub(crate) relay_routes: Option<Arc<RelayRoutes>>,
    /// The state behind the results of `ready` rules. All snapshots share it.
    pub readiness: Arc<Readiness>,
    /// The elections of exclusive roles. All snapshots share them.
    pub(crate) elections: Arc<Elections>,
    /// When the rules of this node last changed.
    pub(crate) published: Instant,
    /// Cancelled when the next snapshot is published.
    pub(crate) replaced: CancellationToken,
}

/// The cache key of a combined route.
///
/// It holds the number of sites, followed by the memory addresses of the sites, the further
/// protecting routes, the reservations and the rule. The snapshot keeps those alive, so the
/// addresses are stable.
///
/// For a request that is delegated, the further route is the one that delegates it, which the
/// combined route keeps alive. No other key ends with an internal rule, so the two cannot be confused.
type Key = Vec<usize>;

impl Routes {
    pub(super) fn new(
        table: Table<ActiveRule>,
        protection: ActiveProtection,
        previous: PreviousRules,
        relay_routes: Option<Arc<RelayRoutes>>,
        readiness: Arc<Readiness>,
        elections: Arc<Elections>,
    ) -> Routes {
        let published = Instant::now();
        Routes {
            table,
            protection,
            within_sites: ArcSwap::default(),
            only_forwarding_rule: OnceLock::new(),
            previous,
            relay_routes,
            readiness,
            elections,
            published,
            replaced: CancellationToken::new(),
        }
    }

    /// The protection that applies to a request besides that of its rule and of these sites.
    #[inline]
    pub(crate) fn further_protection(
        &self,
        request: &MatchInput<'_>,
        matched: Option<&Matched<'_, ActiveRule>>,
        sites: &[&Arc<ActiveRoute>],
    ) -> FurtherProtection<'_> {
        self.protection.of_request(&self.table, request, matched, sites)
    }

    /// The rule that forwards requests, if there is exactly one.
    pub(crate) fn only_forwarding_rule(&self) -> Option<&RuleId> {
        let find = || {
            let mut forwarding = self.table.routes().filter(|route| route.forwards());
            let first = forwarding.next()?;
            forwarding.next().is_none().then(|| first.id.clone())
        };
        self.only_forwarding_rule.get_or_init(find).as_ref()
    }

    /// The ids of the rules and sites that have protection at this node.
    pub fn protecting_rules(&self) -> impl Iterator<Item = &RuleId> {
        self.protection.ids()
    }

    /// Whether the handshake for this name asks the client for a certificate.
    pub(crate) fn asks_for_certificate(&self, port: Option<&str>, name: Option<&str>) -> bool {
        self.protection.asking.asks(port, name)
    }

    /// The CA names that the handshake for this server name sends to the client.
    pub(crate) fn client_authority_names(
        &self,
        port: Option<&str>,
        name: Option<&str>,
    ) -> Vec<Arc<[u8]>> {
        self.protection.asking.authority_names(port, name)
    }

    /// Combines the matched rule with the settings of `sites`, and with the `further` protection.
    ///
    /// If no rule has matched, the sites alone form the route. A combined route is stored in
    /// `held`, from which the result borrows.
    pub(crate) fn with_sites<'r>(
        &self,
        sites: &[&Arc<ActiveRoute>],
        further: &FurtherProtection<'_>,
        matched: Option<Matched<'r, ActiveRule>>,
        held: &'r mut Option<Arc<ActiveRoute>>,
    ) -> Option<Matched<'r, ActiveRule>> {
        let FurtherProtection { routes: protecting, reservations, .. } = further;
        let is_alone = protecting.is_empty() && reservations.is_empty();
        if sites.is_empty() && (is_alone || matched.is_none()) {
            return matched;
        }

        let (alternative, prefix) =
            matched.as_ref().map_or((0, None), |matched| (matched.alternative, matched.prefix));
        let rule = matched.map(|matched| matched.route);
        let route = held.insert(self.within(sites, protecting, reservations, rule, || {
            let mut policy = RulePolicy::within(sites, protecting, rule.map(|route| &**route));
            let reserved = reservations.iter().flat_map(|reservation| &reservation.headers);
            policy.filters.headers_of_host = reserved.cloned().collect();
            with_policy(rule.unwrap_or_else(|| sites[0]), policy)
        }));
        Some(Matched { route, alternative, prefix })
    }

    /// The route of a request that `entry` delegates to the rule `id`. Returns `None` unless that
    /// rule is active at this node, is internal, and lists `entry` in `internal.from`.
    pub(crate) fn delegated(
        &self,
        entry: &Arc<ActiveRoute>,
        sites: &[&Arc<ActiveRoute>],
        id: &RuleId,
    ) -> Option<Arc<ActiveRoute>> {
        let internal = self.route(id).filter(|route| route.rule.is_internal_to(&entry.id))?;
        Some(self.within(sites, &[entry], &[], Some(internal), || {
            let outer =
                Vec::from_iter(self.route(&entry.id).into_iter().chain(sites.iter().copied()));
            with_policy(internal, RulePolicy::delegated(entry, &outer, internal))
        }))
    }

    /// The combinations of rules and sites that requests have used in this snapshot.
    pub(super) fn copies_within_sites(&self) -> Arc<OrdMap<Key, Arc<ActiveRoute>>> {
        self.within_sites.load_full()
    }

    /// Returns the cached combination of these routes, or creates it with `combine`.
    fn within(
        &self,
        sites: &[&Arc<ActiveRoute>],
        protecting: &[&Arc<ActiveRoute>],
        reservations: &[&Arc<Reservation>],
        rule: Option<&Arc<ActiveRoute>>,
        combine: impl FnOnce() -> ActiveRoute,
    ) -> Arc<ActiveRoute> {
        // Build the cache key, on the stack if it is short.
        let address = |route: &&Arc<ActiveRoute>| Arc::as_ptr(route) as usize;
        let routes = sites.iter().chain(protecting).map(address);
        let reserved = reservations.iter().map(|reservation| Arc::as_ptr(reservation) as usize);
        let addresses = routes.chain(reserved).chain(rule.iter().map(address));
        let numbers = std::iter::once(sites.len()).chain(addresses);
        let length = 1 + sites.len() + protecting.len() + reservations.len() + rule.iter().len();

        let mut usual = [0; USUAL_KEY_LENGTH];
        let long: Key;
        let key = match usual.get_mut(..length) {
            Some(key) => {
                for (slot, number) in key.iter_mut().zip(numbers) {
                    *slot = number;
                }
                &*key
            }
            None => {
                long = numbers.collect();
                &long
            }
        };

        // Return the cached combination, or create and cache it.
        if let Some(known) = self.within_sites.load().get(key) {
            return known.clone();
        }

        let made = Arc::new(combine());
        self.within_sites.rcu(|known| {
            // A full cache is emptied, because the number of combinations of rules and sites is
            // unbounded.
            let mut more =
                if known.len() < MAX_COMBINED_ROUTES { (**known).clone() } else { OrdMap::new() };
            more.insert(key.to_vec(), made.clone());
            more
        });
        made
    }
}

impl Deref for Routes {
    type Target = Table<ActiveRule>;

    fn deref(&self) -> &Table<ActiveRule> {
        &self.table
    }
}

/// Copies a route with its targets and counters, but with another policy.
fn with_policy(route: &ActiveRoute, policy: RulePolicy) -> ActiveRoute {
    let ActiveRule { upstreams, stats, version, .. } = &route.payload;
    route.with_payload(ActiveRule {
        upstreams: upstreams.clone(),
        stats: stats.clone(),
        policy: Arc::new(policy),
        version: *version,
    })
}

/// A key up to this length is looked up without an allocation.
const USUAL_KEY_LENGTH: usize = 6;
/// The maximum number of cached combined routes. Each takes about a kilobyte.
const MAX_COMBINED_ROUTES: usize = 100_000;
