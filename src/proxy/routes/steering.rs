//! The failover levels, capacities, zones and sticky cookie of a rule, compiled for this node. They
//! steer requests in addition to the balancing policy, and exist only for rules with such settings.

use std::num::NonZeroU32;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tradewind_balancer::levels::{LeftOut, Level, Levels};
use tradewind_balancer::sticky::{CookieKey, CookieValues};
use tradewind_model::rule::balance::{RegionName, RegionPreference, Sticky};
use tradewind_model::rule::{Rule, Target};

use crate::upstream::endpoint::Endpoint;

/// The settings that steer the requests of a rule.
#[derive(Debug)]
pub(crate) struct RuleSteering {
    /// The failover level of each target, or why `balance.regions` leaves it out at this node.
    pub(crate) placed: Box<[Result<Level, LeftOut>]>,
    /// The compiled levels. `None` if all targets in use have the same level.
    pub(crate) levels: Option<Levels>,
    /// The capacity of each target. Empty if no target has one.
    pub(crate) capacities: Box<[Option<NonZeroU32>]>,
    /// For each target, whether it has a `group`. Empty if no target has a capacity.
    pub(crate) in_named_group: Box<[bool]>,
    /// For each target, whether it has a zone other than the node's. Empty if the node or all
    /// targets have none.
    pub(crate) in_other_zone: Box<[bool]>,
    pub(crate) sticky: Option<StickyCookie>,
}

#[derive(Debug)]
pub(crate) struct StickyCookie {
    pub(crate) settings: Sticky,
    /// The cookie value of each target. The values are replaced when the node learns the id of its
    /// cluster.
    pub(crate) values: ArcSwap<CookieValues>,
}

impl RuleSteering {
    /// Compiles a rule's steering for a node in `region` and `zone`. The cookie's values are set
    /// later. Returns `None` if the rule has no steering settings.
    pub(super) fn of(rule: &Rule, region: &str, zone: &str) -> Option<RuleSteering> {
        let targets = rule.targets();
        let has_ranks = targets.iter().any(|target| target.priority > 0 || target.leaving);
        let has_capacities = targets.iter().any(|target| target.capacity.is_some());
        let has_zones = !zone.is_empty() && targets.iter().any(|target| target.zone.is_some());
        if rule.balance_options.is_none() && !has_ranks && !has_capacities && !has_zones {
            return None;
        }

        let mut capacities = Box::default();
        let mut in_named_group = Box::default();
        if has_capacities {
            in_named_group = targets.iter().map(|target| target.group.is_some()).collect();
            capacities = targets.iter().map(|target| target.capacity).collect();
        }
        let mut in_other_zone = Box::default();
        if has_zones {
            let is_other = |it: &Target| it.zone.is_some() && !it.is_in_zone(region, zone);
            in_other_zone = targets.iter().map(is_other).collect();
        }

        let placed = Level::of_rule(rule, region);
        let sticky = rule.sticky().map(|settings| StickyCookie {
            settings: settings.clone(),
            values: ArcSwap::from_pointee(CookieValues::new(
                &CookieKey::of(None),
                std::iter::empty(),
            )),
        });
        let levels = Levels::new(rule, &placed);
        Some(RuleSteering {
            placed: placed.into(),
            levels,
            capacities,
            in_named_group,
            in_other_zone,
            sticky,
        })
    }

    /// Expands the steering from targets to their replicas. `targets` has the target index of each
    /// replica.
    pub(super) fn of_replicas(self, targets: &[usize]) -> RuleSteering {
        RuleSteering {
            placed: for_replicas(&self.placed, targets),
            capacities: for_replicas(&self.capacities, targets),
            in_named_group: for_replicas(&self.in_named_group, targets),
            in_other_zone: for_replicas(&self.in_other_zone, targets),
            levels: self.levels.map(|levels| levels.of_replicas(targets)),
            sticky: self.sticky,
        }
    }

    /// Whether `balance.regions` leaves any target out at this node.
    pub(crate) fn has_excluded(&self) -> bool {
        self.placed.iter().any(Result::is_err)
    }
}

/// Repeats the value of each target for its replicas. An empty list stays empty.
fn for_replicas<T: Copy>(of_targets: &[T], targets: &[usize]) -> Box<[T]> {
    targets.iter().filter_map(|index| of_targets.get(*index).copied()).collect()
}

impl StickyCookie {
    /// Computes and stores the cookie values for these targets.
    pub(super) fn set_values<'e>(
        &self,
        targets: impl Iterator<Item = &'e Endpoint>,
        key: &CookieKey,
    ) {
        let targets = targets.map(|endpoint| (&*endpoint.address, endpoint.ip()));
        self.values.store(Arc::new(CookieValues::new(key, targets)));
    }
}

/// Whether `balance.regions` lets nodes of other regions use the targets in `region`.
pub(super) fn is_used_from_elsewhere(entries: &[RegionPreference], region: &str) -> bool {
    let names_it = |name: &RegionName| match name {
        RegionName::Any => true,
        RegionName::Own => false,
        RegionName::Named(named) => named.eq_ignore_ascii_case(region),
    };
    entries.iter().any(|entry| entry.steps.iter().flatten().any(names_it))
}
