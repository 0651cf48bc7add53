//! Records which of a rule's targets were in service before they were replaced. This decides how
//! the new targets are used until their first health check.

use std::collections::BTreeSet;

use tradewind_balancer::levels::Level;
use tradewind_balancer::pick::LastResortScope;
use tradewind_model::rule::{Target, TargetAddress};

use crate::routes::active::{ActiveRoute, Unchecked};
use crate::routes::route_targets::RouteTargets;

/// What was in service before a rule's targets changed: the target addresses, the pools and the
/// best failover level.
#[derive(Default)]
pub(super) struct PreviousTargets<'r> {
    names: BTreeSet<&'r TargetAddress>,
    pools: BTreeSet<Option<&'r str>>,
    first_level: Option<Level>,
}

impl<'r> PreviousTargets<'r> {
    pub(super) fn of(route: &'r ActiveRoute) -> PreviousTargets<'r> {
        let mut found = PreviousTargets::default();
        let upstreams = &route.payload.upstreams;
        let cells = route.payload.cells();

        for (index, upstream) in upstreams.iter().enumerate() {
            let candidate = upstream.candidate(&cells);
            if candidate.weight == 0 || candidate.is_out_of_service() {
                continue;
            }

            let level =
                upstreams.steering().and_then(|it| it.placed[index].ok()).unwrap_or_default();
            found.first_level = found.first_level.into_iter().chain([level]).min();

            let target = route.target(index);
            if candidate.last_resort < Some(LastResortScope::Set) {
                found.names.insert(&target.address);
            }
            if candidate.last_resort < Some(LastResortScope::Priority) && target.is_from_pool() {
                found.pools.insert(target.group.as_deref());
            }
        }
        found
    }

    /// Decides how a new target is used until its first health check.
    ///
    /// A DNS name or pool that was in service keeps its requests. If requests had failed over, an
    /// unchecked target does not bring them back to a better level.
    pub(super) fn unchecked(&self, target: &Target, level: Level) -> Unchecked {
        if self.names.contains(&target.address) {
            Unchecked::LastResort(LastResortScope::Name)
        } else if self.first_level.is_some_and(|first| !first.leaving && level < first) {
            Unchecked::Unused
        } else if self.pools.contains(&target.group.as_deref()) {
            Unchecked::LastResort(LastResortScope::Set)
        } else {
            Unchecked::LastResort(LastResortScope::Priority)
        }
    }
}
