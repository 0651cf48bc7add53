//! Chooses the cache parents for one target of a rule, for fetches and for `explain`. The policy is
//! in `balancer::parents`.

use std::sync::Arc;

use tradewind_balancer::parents::{NoParent, Placement, RegionChoice};
use tradewind_balancer::path_health::AffectedRequests;
use tradewind_model::hash;
use tradewind_model::moment::Moment;
use tradewind_model::rule::cache::ParentChoice;

use crate::routes::active::ActiveRoute;
use crate::routes::route_targets::RouteTargets;
use crate::upstream::parents::{Parent, Parents};
use crate::upstream::path_changes::PathToTarget;

/// The parents that may serve one target of a rule.
pub(crate) struct TargetParents<'a> {
    parents: &'a Parents,
    own_region: &'a str,
    route: &'a ActiveRoute,
    index: usize,
    choice: &'a ParentChoice,
    /// The regions that have parents, and that `balance.regions` allows for this node.
    regions: Vec<&'a str>,
}

impl<'a> TargetParents<'a> {
    pub(crate) fn new(
        parents: &'a Parents,
        own_region: &'a str,
        route: &'a ActiveRoute,
        index: usize,
        choice: &'a ParentChoice,
    ) -> TargetParents<'a> {
        let rule = &route.rule;
        let target_region = target_region(route, index);

        // Keep the regions that this node may use, and that may themselves use the target. A parent
        // in any other region would refuse the fetch.
        let is_allowed = |region: &&str| {
            rule.allows_region(own_region, region) && rule.allows_region(region, target_region)
        };
        let regions = parents.regions().filter(is_allowed).collect();

        TargetParents { parents, own_region, route, index, choice, regions }
    }

    /// Returns the parents for the cache misses of `key`, in the order in which they are tried. The
    /// list is never empty.
    pub(crate) fn for_key(&self, key: u64, now: Moment) -> Result<Vec<Arc<Parent>>, NoParent> {
        let region = match self.placement().choose() {
            RegionChoice::Region(region) => region,
            RegionChoice::Direct(reason) => return Err(reason),
            RegionChoice::Nearest => {
                let learned = &self.route.payload.upstreams[self.index].known.endpoint.learned;
                learned.round_trips().over_regions().nearest(self.own_region, &self.regions)?
            }
        };

        let path = path_of_rule(self.route, self.index);
        let parents = self.parents.for_key(region, key, |parent| {
            PathToTarget { via: Some(&parent.relay), ..path }.is_avoided(now)
        });
        if parents.is_empty() { Err(NoParent::Unavailable) } else { Ok(parents) }
    }

    /// Returns the regions whose distance to the target is due to be measured. The caller must
    /// record the results.
    pub(in crate::forward) fn begin_measuring(&self, now: Moment) -> Vec<Arc<str>> {
        if self.placement().choose() != RegionChoice::Nearest {
            return Vec::new();
        }

        let learned = &self.route.payload.upstreams[self.index].known.endpoint.learned;
        learned.round_trips().over_regions().begin_measuring(&self.regions, now)
    }

    fn placement(&self) -> Placement<'_> {
        let address = &self.route.payload.upstreams[self.index].known.endpoint.address;
        Placement {
            choice: self.choice,
            target_region: target_region(self.route, self.index),
            via: address.via.as_deref(),
            regions: &self.regions,
        }
    }
}

/// Returns the path that a rule's fetches take through `parent`.
pub(in crate::forward) fn path_over<'a>(
    parent: &'a Parent,
    route: &'a ActiveRoute,
    index: usize,
) -> PathToTarget<'a> {
    PathToTarget { via: Some(&parent.relay), ..path_of_rule(route, index) }
}

/// Returns the direct path of a rule's fetches.
///
/// A parent chooses among the replicas of a name itself, so the first replica holds the path state
/// for all replicas.
fn path_of_rule(route: &ActiveRoute, index: usize) -> PathToTarget<'_> {
    let upstreams = &route.payload.upstreams;
    PathToTarget {
        target: &upstreams[upstreams.replicas_of(index).start].known.endpoint,
        via: None,
        subject: AffectedRequests::Rule(hash::identity(route.id.as_str().as_bytes())),
    }
}

fn target_region(route: &ActiveRoute, index: usize) -> &str {
    &route.target(index).region
}
