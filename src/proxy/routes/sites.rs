//! Rules as they are in force within the sites of a host.
//!
//! A site has settings for all rules of its hosts. A request of such a host uses a copy of its rule, made
//! when the first one comes: with the same targets and counters, and the settings of both. The copies
//! belong to one snapshot of the routing table, and go with it.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use imbl::OrdMap;
use tokio_util::sync::CancellationToken;
use tradewind_routing::matching::matcher::MatchInput;
use tradewind_routing::matching::table::{Matched, Table};

use crate::routes::active::{ActiveRoute, ActiveRule};
use crate::routes::former::FormerRules;
use crate::routes::policy::RulePolicy;
use crate::routes::protection::{FurtherProtection, Protection};
use crate::routes::readiness_state::Readiness;
use crate::routes::relay_routes::RelayRoutes;

/// The routing table of one moment, with the copies of its rules within sites.
pub struct Routes {
    table: Table<ActiveRule>,
    protection: Protection,
    within_sites: ArcSwap<OrdMap<Key, Arc<ActiveRoute>>>,
    /// What rules matched before recent changes.
    pub(crate) former: FormerRules,
    /// The targets that this node serves to other nodes, if it is a relay.
    pub(crate) relay_routes: Option<Arc<RelayRoutes>>,
    /// What the `ready` rules answer; the same in all snapshots.
    pub readiness: Arc<Readiness>,
    /// When the rules of this node last changed.
    pub(crate) published: Instant,
    /// Cancelled when the next snapshot is published.
    pub(crate) replaced: CancellationToken,
}

/// The addresses in memory of the sites, the further protecting routes and the rule, which this snapshot
/// keeps alive. The first number says how many are sites.
type Key = Vec<usize>;

impl Routes {
    pub(super) fn new(
        table: Table<ActiveRule>,
        protection: Protection,
        former: FormerRules,
        relay_routes: Option<Arc<RelayRoutes>>,
        readiness: Arc<Readiness>,
    ) -> Routes {
        let published = Instant::now();
        Routes {
            table,
            protection,
            within_sites: ArcSwap::default(),
            former,
            relay_routes,
            readiness,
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

    /// Whether the handshake for this name asks the client for a certificate.
    pub(crate) fn asks_for_certificate(&self, port: Option<&str>, name: Option<&str>) -> bool {
        self.protection.asking.asks(port, name)
    }

    /// The CAs that this handshake names.
    pub(crate) fn client_authority_names(
        &self,
        port: Option<&str>,
        name: Option<&str>,
    ) -> Vec<Arc<[u8]>> {
        self.protection.asking.authority_names(port, name)
    }

    /// What takes a request whose host has these sites: the rule that matches, with what they say, or they
    /// alone; and with the protection of the routes in `protecting`. Copies are kept in `held`.
    pub(crate) fn with_sites<'r>(
        &self,
        sites: &[&Arc<ActiveRoute>],
        protecting: &[&Arc<ActiveRoute>],
        matched: Option<Matched<'r, ActiveRule>>,
        held: &'r mut Option<Arc<ActiveRoute>>,
    ) -> Option<Matched<'r, ActiveRule>> {
        if sites.is_empty() && (protecting.is_empty() || matched.is_none()) {
            return matched;
        }
        let (alternative, prefix) =
            matched.as_ref().map_or((0, None), |matched| (matched.alternative, matched.prefix));
        let rule = matched.map(|matched| matched.route);
        let route = held.insert(self.within(sites, protecting, rule));
        Some(Matched { route, alternative, prefix })
    }

    /// The copies of rules within sites that requests have used since the last change.
    pub(super) fn copies_within_sites(&self) -> Arc<OrdMap<Key, Arc<ActiveRoute>>> {
        self.within_sites.load_full()
    }

    /// A rule with what these sites of a host say; without a rule what they say alone, as the most
    /// specific of them. Invariant of the caller: there is a site or a rule.
    fn within(
        &self,
        sites: &[&Arc<ActiveRoute>],
        protecting: &[&Arc<ActiveRoute>],
        rule: Option<&Arc<ActiveRoute>>,
    ) -> Arc<ActiveRoute> {
        let address = |route: &&Arc<ActiveRoute>| Arc::as_ptr(route) as usize;
        let addresses = sites.iter().chain(protecting).chain(rule.as_ref()).map(address);
        let numbers = std::iter::once(sites.len()).chain(addresses);
        let mut usual = [0; USUAL_KEY_LENGTH];
        let long: Key;
        let key = match usual.get_mut(..1 + sites.len() + protecting.len() + rule.iter().len()) {
            Some(key) => {
                key.iter_mut().zip(numbers).for_each(|(address, number)| *address = number);
                &*key
            }
            None => {
                long = numbers.collect();
                &long
            }
        };
        if let Some(known) = self.within_sites.load().get(key) {
            return known.clone();
        }
        let made = Arc::new(combined(sites, protecting, rule));
        self.within_sites.rcu(|known| {
            // A host may have any number of rules, and a rule any number of sites.
            let mut more = if known.len() < COPIES { (**known).clone() } else { OrdMap::new() };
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

fn combined(
    sites: &[&Arc<ActiveRoute>],
    protecting: &[&Arc<ActiveRoute>],
    rule: Option<&Arc<ActiveRoute>>,
) -> ActiveRoute {
    let route = rule.unwrap_or_else(|| sites[0]);
    let ActiveRule { upstreams, stats, version, .. } = &route.payload;
    let policy = RulePolicy::within(sites, protecting, rule.map(|route| &**route));
    route.with_payload(ActiveRule {
        upstreams: upstreams.clone(),
        stats: stats.clone(),
        policy: Arc::new(policy),
        version: *version,
    })
}

/// A key up to this length is looked up without an allocation.
const USUAL_KEY_LENGTH: usize = 6;
/// Copies that are kept: at about a kilobyte each.
const COPIES: usize = 100_000;
