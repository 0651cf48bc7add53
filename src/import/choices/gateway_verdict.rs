//! The decision of `sync` for a Gateway, which determines its routes, its Service and its status.
//!
//! Invariant: a Gateway with an obstacle publishes no new route.

use crate::condition::Condition;

/// Where a Gateway is served, and whether it accepts new routes.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    pub place: Place,
    pub obstacle: Option<Obstacle>,
}

/// The addresses at which the routes of a Gateway are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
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
pub enum Obstacle {
    /// Another release of the chart owns the Gateway's class. Published routes are withdrawn too.
    OtherRelease,
    /// The Gateway has this class, which `--gateway-class` does not list.
    UnlistedClass(String),
    /// The Gateway's settings cannot be applied. Holds its `Accepted` condition.
    Refused(Condition),
    /// The Gateway lacks an address that it requests. Holds its `Programmed` condition.
    MissingAddress(Condition),
    /// The Gateway's Service still lacks new annotations or source ranges, which may be meant to
    /// make it private.
    OutdatedService,
}

impl Verdict {
    /// The default verdict, which leaves the decision to the flags. All Gateways in manifests have
    /// it.
    pub const BY_FLAGS: &Verdict = &Verdict { place: Place::ByFlags, obstacle: None };

    pub fn has_own_address(&self) -> bool {
        self.place != Place::ByFlags
    }

    /// Whether another `sync` may be responsible for the Gateway, and for the statuses that name it.
    pub fn is_of_other_class(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::OtherRelease | Obstacle::UnlistedClass(_)))
    }

    /// Returns the `Accepted` condition if the Gateway's settings cannot be applied.
    pub fn refusal(&self) -> Option<&Condition> {
        match &self.obstacle {
            Some(Obstacle::Refused(condition)) => Some(condition),
            _ => None,
        }
    }

    /// Whether `sync` creates the Gateway's Service and keeps it up to date.
    pub fn updates_service(&self) -> bool {
        self.has_own_address() && !self.is_of_other_class() && self.refusal().is_none()
    }

    /// Whether the Gateway's rules depend on which rules are already published.
    pub fn relies_on_published(&self) -> bool {
        self.place == Place::OwnAndShared || self.obstacle.is_some()
    }
}

impl Obstacle {
    /// Describes the obstacle as a failed status condition.
    pub fn condition(&self) -> Condition {
        match self {
            Obstacle::OtherRelease => {
                Condition::fails("UnlistedClass", "another release of the chart owns its class")
            }
            Obstacle::UnlistedClass(class) => {
                let message = format!("sync does not serve the GatewayClass {class}");
                Condition::fails("UnlistedClass", message)
            }
            Obstacle::Refused(condition) | Obstacle::MissingAddress(condition) => condition.clone(),
            Obstacle::OutdatedService => {
                Condition::fails("Pending", "its Service does not have its new settings yet")
            }
        }
    }

    pub fn next_step(&self) -> &'static str {
        match self {
            Obstacle::OtherRelease | Obstacle::UnlistedClass(_) => {
                "if this fleet should serve the class, add it to --gateway-class \
                 (sync.extraGatewayClasses in the chart); otherwise see \
                 docs/guides/gateway-api.md#classes"
            }
            Obstacle::MissingAddress(_) => {
                "correct or remove its spec.addresses; see docs/guides/gateway-api.md#addresses"
            }
            Obstacle::Refused(_) | Obstacle::OutdatedService => {
                "see docs/guides/gateway-api.md#addresses"
            }
        }
    }
}
