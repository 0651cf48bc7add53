//! Finds the protection that applies to a request besides that of its own rule and sites.
//!
//! This further protection comes from:
//! - sites whose `home` is another region,
//! - rules that would match if a target read the request's path differently,
//! - rules that this node has rejected. Their filters cannot run, so the requests that they cover
//!   are refused.
//! - other rules of the host whose authentication sets headers, which a client must not forge.
//!
//! A node without any of these pays one branch per request.

use std::sync::Arc;

use http::HeaderName;
use http::header::AUTHORIZATION;
use imbl::OrdSet;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::protection::conditions::{ProtectingConditions, RegexMode, Sense};
use tradewind_matching::regex_sizes;
use tradewind_matching::regex_sizes::RegexSizes;
use tradewind_matching::table::guards::{Guard, Guards, MatchedRequest};
use tradewind_matching::table::reservations::Reservation;
use tradewind_matching::table::{Matched, Table};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, Alternative, Filter, Rule};
use tradewind_rules::documents::readable_part::ReadablePart;
use tradewind_rules::filters::ActiveFilters;

use crate::routes::active::{ActiveRoute, ActiveRule, RouteTraffic};
use crate::routes::asking_hosts::AskingHosts;

/// The memory limit for the regular expressions of rejected rules.
///
/// It is separate from the limit for active rules, because exceeding that one is a reason for
/// rejection. An expression that does not fit blocks every request that it might match.
const REJECTED_EXPRESSION_BYTES: usize = 4 << 20;

/// An index of all protecting rules and sites at this node, whether active or rejected. Cloning it
/// is cheap.
#[derive(Clone)]
pub(crate) struct ActiveProtection {
    active: Guards<Arc<ActiveRoute>>,
    rejected: Guards<RejectedProtection>,
    /// Rules whose newest version is rejected, and matches different requests than the active
    /// version.
    outdated: OrdSet<RuleId>,
    /// The rules whose active version must serve no requests. Either their hosts have lost
    /// protection (see `RejectedVersion::is_exposed`), or their rejected newest version has left
    /// the active version's port.
    withdrawn: OrdSet<RuleId>,
    expression_sizes: RegexSizes,
    pub(super) asking: AskingHosts,
}

/// The newest version of a rule, which this node has rejected.
pub struct RejectedVersion {
    /// The part of the version that this node can read. `None` if the version is meant for other
    /// nodes.
    pub readable: Option<ReadablePart>,
    pub created: WallTime,
    /// Whether the rule's hosts have lost protection in the meantime. If so, all requests that
    /// match this version or the active one are refused.
    pub is_exposed: bool,
}

/// The protection of a rule whose newest version is rejected.
#[derive(Debug)]
struct RejectedProtection {
    /// The conditions under which the rule's protecting filters can refuse a request.
    refusable: ProtectingConditions,
    /// Whether the active version has the same protecting filters.
    is_as_active: bool,
}

/// The protection that applies to one request besides that of its own rule and sites.
#[derive(Default)]
pub(crate) struct FurtherProtection<'p> {
    /// Sites and rules whose protecting filters apply.
    pub(crate) routes: Vec<&'p Arc<ActiveRoute>>,
    /// The headers that other rules reserve on the host, beyond those of the rule and its sites.
    pub(crate) reservations: Vec<&'p Arc<Reservation>>,
    /// A rejected rule or site that would protect the request.
    pub(crate) rejected: Option<RuleId>,
}

impl ActiveProtection {
    /// Creates an empty index. `seed` has the same meaning as in `Table::new`.
    pub(super) fn new(seed: u64) -> ActiveProtection {
        ActiveProtection {
            active: Guards::new(seed),
            rejected: Guards::new(seed),
            outdated: OrdSet::new(),
            withdrawn: OrdSet::new(),
            expression_sizes: RegexSizes::new(REJECTED_EXPRESSION_BYTES),
            asking: AskingHosts::default(),
        }
    }

    /// Records the active version of a rule. `None` removes the rule.
    pub(super) fn set_active(&mut self, id: &RuleId, route: Option<&Arc<ActiveRoute>>) {
        self.asking.set(id, route.map(|route| &*route.rule));

        // Leave out a rule with `passthrough`. Its protection cannot be bypassed, because no other
        // rule can receive its traffic.
        match route.filter(|it| it.rule.protects() && it.payload.policy.passthrough.is_none()) {
            None => self.active.remove(id),
            Some(route) => {
                let created = (!route.is_site()).then_some(route.created);
                let rule = route.rule.clone();
                let guard =
                    Guard::new(id.clone(), rule, created, RegexMode::Compiled, route.clone());
                self.active
                    .insert(guard.reserving(identity_headers(&route.payload.policy.filters)));
            }
        }
    }

    /// Records that the newest version of a rule is active, or that the rule does not exist.
    pub(super) fn clear_rejected(&mut self, id: &RuleId) {
        self.rejected.remove(id);
        self.outdated.remove(id);
        self.withdrawn.remove(id);
        self.expression_sizes.set(id, 0);
    }

    /// Records the newest version of a rule, which is rejected. `active` is the version that stays in
    /// its place.
    pub(super) fn set_rejected(
        &mut self,
        id: &RuleId,
        newest: RejectedVersion,
        active: Option<&Rule>,
    ) {
        self.clear_rejected(id);
        let RejectedVersion { readable, created, is_exposed } = newest;

        // Decide whether the active version may keep serving requests.
        if let Some(active) = active {
            if !readable.as_ref().is_some_and(|readable| readable.matches_as(active)) {
                self.outdated.insert(id.clone());
            }

            // A rule that has moved to a private port must not stay at the public one.
            let has_left_port = readable
                .as_ref()
                .is_some_and(|it| !RulePorts::of(&it.rule).includes(&RulePorts::of(active)));
            if is_exposed || has_left_port {
                self.withdrawn.insert(id.clone());
            }
        }

        // Find the requests that the rejected version would protect.
        let Some(mut readable) = readable else { return };
        if is_exposed {
            readable.refusable = vec![Alternative::default()];
        } else if readable.refusable.is_empty() {
            return;
        }

        // Compile its regular expressions only if they fit into the memory limit.
        let conditions = readable.rule.alternatives.iter().chain(&readable.refusable);
        let bytes = conditions.map(regex_sizes::of_alternative).sum::<Result<usize, _>>();
        let expressions = match bytes {
            Ok(bytes) if self.expression_sizes.check(id, bytes).is_ok() => {
                self.expression_sizes.set(id, bytes);
                RegexMode::Compiled
            }
            _ => RegexMode::Omitted,
        };

        // Add it to the index, noting whether the active version protects in the same way.
        let has_the_same_filters = |active: &Rule| {
            let filters = active.filters.iter().filter(|filter| filter.parts().0.protects());
            readable.filters.as_deref().is_some_and(|newest: &[Filter]| filters.eq(newest))
        };
        let rejected = RejectedProtection {
            refusable: ProtectingConditions::new(&readable.refusable, Sense::Possibly, expressions),
            is_as_active: !is_exposed && active.is_some_and(has_the_same_filters),
        };

        let created = readable.has_precedence_of_rule().then_some(created);
        let headers = readable.identity_headers.iter().filter_map(|it| it.parse().ok()).collect();
        let guard = Guard::new(id.clone(), Arc::new(readable.rule), created, expressions, rejected);
        self.rejected.insert(guard.reserving(headers));
    }

    /// Finds the protection that applies to a request besides that of its matched rule, `taken`,
    /// and of `sites`.
    #[inline]
    pub(super) fn of_request<'p>(
        &'p self,
        table: &Table<ActiveRule>,
        request: &MatchInput<'_>,
        taken: Option<&Matched<'_, ActiveRule>>,
        sites: &[&Arc<ActiveRoute>],
    ) -> FurtherProtection<'p> {
        if self.active.is_empty() && self.rejected.is_empty() && self.withdrawn.is_empty() {
            return FurtherProtection::default();
        }

        let is_current = |id: &RuleId| !self.outdated.contains(id);
        self.find(&MatchedRequest { request, table, taken, is_current: &is_current }, sites)
    }

    fn find<'p>(
        &'p self,
        routed: &MatchedRequest<'_, ActiveRule>,
        sites: &[&Arc<ActiveRoute>],
    ) -> FurtherProtection<'p> {
        let taken = routed.taken.map(|taken| taken.route);
        let levels = || sites.iter().copied().chain(taken);

        // Keep only the reservations that add a header, so that a rule with the usual
        // authentication of its host needs no combined route.
        let mut reservations = Vec::new();
        let is_own = |name| levels().any(|it| it.payload.policy.filters.reserves(name));
        let mut reserve = |reservation: &'p Arc<Reservation>| {
            if taken.is_some() && !reservation.headers.iter().all(is_own) {
                reservations.push(reservation);
            }
        };

        // Find the other active rules and sites whose protection the request could bypass.
        let is_level = |id: &RuleId| levels().any(|it| it.id == *id);
        let is_wanted = |guard: &Guard<Arc<ActiveRoute>>| {
            !is_level(&guard.id) && self.can_be_bypassed(&guard.payload, taken)
        };
        let guards = self.active.find(routed, &is_wanted, &mut reserve);
        let routes: Vec<&Arc<ActiveRoute>> = guards.into_iter().map(|it| &it.payload).collect();

        // Refuse the request if its own rule must no longer serve.
        if let Some(taken) = taken.filter(|taken| self.withdrawn.contains(&taken.id)) {
            return FurtherProtection { routes, reservations, rejected: Some(taken.id.clone()) };
        }

        // Never refuse requests for maintenance and `ready` rules, which give no access to a
        // target. Otherwise a rejected site could fail the readiness checks, and take all nodes out
        // of DNS.
        let is_exempt = |route: &Arc<ActiveRoute>| route.is_maintenance() || route.is_ready_rule();
        if self.rejected.is_empty() || taken.is_some_and(is_exempt) {
            return FurtherProtection { routes, reservations, rejected: None };
        }

        // Look for a rejected rule or site whose protection the request would miss.
        let is_missing = |guard: &Guard<RejectedProtection>| {
            let applies = is_level(&guard.id) || routes.iter().any(|route| route.id == guard.id);
            !(applies && guard.payload.is_as_active)
        };
        let mut missing = self.rejected.find(routed, &is_missing, &mut reserve).into_iter();
        let rejected = missing.find(|guard| guard.payload.refusable.hold(routed.request));
        FurtherProtection { routes, reservations, rejected: rejected.map(|it| it.id.clone()) }
    }

    /// The ids of the active and the rejected rules and sites that have protection.
    pub(super) fn ids(&self) -> impl Iterator<Item = &RuleId> {
        self.active.ids().chain(self.rejected.ids())
    }

    /// Whether the matched rule `taken` could give a request access to content that `protecting`
    /// protects.
    fn can_be_bypassed(&self, protecting: &ActiveRoute, taken: Option<&Arc<ActiveRoute>>) -> bool {
        if protecting.is_site() {
            return true;
        }

        // Only a target can read a path differently, so a rule that forwards no requests bypasses
        // nothing.
        let Some(taken) =
            taken.filter(|it| it.forwards() && it.payload.policy.passthrough.is_none())
        else {
            return false;
        };

        match protecting.rule.action {
            // A redirect lets the next rule serve its destination on purpose. That is a bypass only
            // if the next rule's active version is outdated.
            Action::Redirect(_) => self.outdated.contains(&taken.id),
            _ => true,
        }
    }
}

/// The headers in which the authentication of these filters passes an identity to the target.
fn identity_headers(filters: &ActiveFilters) -> Vec<HeaderName> {
    filters.authenticated_headers().filter(|name| **name != AUTHORIZATION).cloned().collect()
}
