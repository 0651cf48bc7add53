//! The decision of `sync` for a Gateway, which determines its routes, its Service and its status.
//!
//! Invariant: a Gateway with an obstacle publishes no new route.

use crate::condition::RouteCondition;

/// Where a Gateway is served, and whether it accepts new routes.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewayVerdict {
    pub place: GatewayPlace,
    pub obstacle: Option<GatewayObstacle>,
}

/// The addresses at which the routes of a Gateway are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayPlace {
    /// The addresses that `--gateway` and `--map-listener` choose, if any.
    ByFlags,
    /// The address of the Gateway's own Service.
    Own,
    /// The address of the Gateway's own Service. Routes that were published at the shared address
    /// also stay there.
    OwnAndShared,
}

/// Why a Gateway accepts no new routes.
#[derive(Clone, Debug, PartialEq)]
pub enum GatewayObstacle {
    /// Another release of the chart owns the Gateway's class. Published routes are withdrawn too.
    OtherRelease,
    /// The Gateway has this class, which `--gateway-class` does not list.
    UnlistedClass(String),
    /// The Gateway's settings cannot be applied. Holds its `Accepted` condition.
    Refused(RouteCondition),
    /// The Gateway lacks an address that it requests. Holds its `Programmed` condition.
    MissingAddress(RouteCondition),
    /// The Gateway's Service still lacks new annotations or source ranges, which may be meant to
    /// make it private.
    OutdatedService,
}

impl GatewayVerdict {
    /// The default verdict, which leaves the decision to `--gateway` and `--map-listener`. It
    /// applies to all Gateways that are imported from manifests.
    pub const BY_FLAGS: &GatewayVerdict =
        &GatewayVerdict { place: GatewayPlace::ByFlags, obstacle: None };

    pub fn has_own_address(&self) -> bool {
        self.place != GatewayPlace::ByFlags
    }

    /// Whether this `sync` does not serve the Gateway's class. Another `sync` may then be
    /// responsible for the Gateway, and for the statuses that name it.
    pub fn is_of_other_class(&self) -> bool {
        matches!(
            self.obstacle,
            Some(GatewayObstacle::OtherRelease | GatewayObstacle::UnlistedClass(_))
        )
    }

    /// Returns the `Accepted` condition if the Gateway's settings cannot be applied.
    pub fn refusal(&self) -> Option<&RouteCondition> {
        match &self.obstacle {
            Some(GatewayObstacle::Refused(condition)) => Some(condition),
            _ => None,
        }
    }

    /// Whether `sync` creates the Gateway's Service and keeps it up to date.
    pub fn updates_service(&self) -> bool {
        self.has_own_address() && !self.is_of_other_class() && self.refusal().is_none()
    }

    /// Whether the Gateway's rules depend on which rules are already published.
    pub fn relies_on_published(&self) -> bool {
        self.place == GatewayPlace::OwnAndShared || self.obstacle.is_some()
    }
}

impl GatewayObstacle {
    /// Describes the obstacle as a failed status condition.
    pub fn condition(&self) -> RouteCondition {
        match self {
            GatewayObstacle::OtherRelease => RouteCondition::fails(
                "UnlistedClass",
                "the GatewayClass is owned by another release of the Helm chart",
            ),
            GatewayObstacle::UnlistedClass(class) => {
                let message = format!("sync does not serve the GatewayClass {class}");
                RouteCondition::fails("UnlistedClass", message)
            }
            GatewayObstacle::Refused(condition) | GatewayObstacle::MissingAddress(condition) => {
                condition.clone()
            }
            GatewayObstacle::OutdatedService => RouteCondition::fails(
                "Pending",
                "the Gateway's Kubernetes Service has not been updated yet",
            ),
        }
    }

    pub fn next_step(&self) -> &'static str {
        match self {
            GatewayObstacle::OtherRelease | GatewayObstacle::UnlistedClass(_) => {
                "if this fleet should serve the GatewayClass, add it to --gateway-class \
                 (sync.extraGatewayClasses in the chart); otherwise see \
                 docs/guides/gateway-api.md#classes"
            }
            GatewayObstacle::MissingAddress(_) => {
                "correct or remove the Gateway's spec.addresses; see \
                 docs/guides/gateway-api.md#addresses"
            }
            GatewayObstacle::Refused(_) | GatewayObstacle::OutdatedService => {
                "see docs/guides/gateway-api.md#addresses"
            }
        }
    }
}
