//! The failover levels and the sticky cookie of a rule, compiled for this node. They steer requests
//! in addition to the balancing policy, and exist only for rules with such settings.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tradewind_model::rule::Rule;
use tradewind_model::rule::balance::{RegionName, RegionPreference, Sticky};
use tradewind_routing::balance::levels::{LeftOut, Level, Levels};
use tradewind_routing::balance::sticky::{CookieKey, CookieValues};

use crate::upstream::endpoint::Endpoint;

/// The failover levels and the sticky cookie of a rule.
#[derive(Debug)]
pub(crate) struct RuleSteering {
    /// The failover level of each target, or why `balance.regions` leaves it out at this node.
    pub(crate) placed: Box<[Result<Level, LeftOut>]>,
    /// The compiled levels. `None` if all targets in use have the same level.
    pub(crate) levels: Option<Levels>,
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
    /// Compiles a rule's steering for a node in `region`. The cookie's values are set later.
    /// Returns `None` if the rule has no steering settings.
    pub(super) fn of(rule: &Rule, region: &str) -> Option<RuleSteering> {
        let has_ranks = rule.targets().iter().any(|target| target.priority > 0 || target.leaving);
        if rule.balance_options.is_none() && !has_ranks {
            return None;
        }

        let placed = Level::of_rule(rule, region);
        let sticky = rule.sticky().map(|settings| StickyCookie {
            settings: settings.clone(),
            values: ArcSwap::from_pointee(CookieValues::new(&CookieKey::of(None), [].iter())),
        });
        Some(RuleSteering { levels: Levels::new(rule, &placed), placed: placed.into(), sticky })
    }

    /// Expands the steering from targets to their replicas. `targets` has the target index of each
    /// replica.
    pub(super) fn of_replicas(self, targets: &[usize]) -> RuleSteering {
        RuleSteering {
            placed: targets.iter().map(|index| self.placed[*index]).collect(),
            levels: self.levels.map(|levels| levels.of_replicas(targets)),
            sticky: self.sticky,
        }
    }

    /// Whether `balance.regions` leaves any target out at this node.
    pub(crate) fn has_excluded(&self) -> bool {
        self.placed.iter().any(Result::is_err)
    }
}

impl StickyCookie {
    /// Computes and stores the cookie values for these targets.
    pub(super) fn set_values<'e>(
        &self,
        targets: impl Iterator<Item = &'e Endpoint>,
        key: &CookieKey,
    ) {
        let targets = targets.map(|endpoint| (&*endpoint.address, endpoint.ip()));
        self.values.store(Arc::new(CookieValues::of_replicas(key, targets)));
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
