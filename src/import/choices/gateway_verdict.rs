//! What `sync` has decided about a Gateway. Its routes, its Service and its status all follow from that.
//!
//! Invariant: a Gateway with an obstacle publishes no new route.

use crate::condition::Condition;

/// Where a Gateway is served, and whether it takes new routes.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    pub place: Place,
    pub obstacle: Option<Obstacle>,
}

/// The addresses at which the routes of a Gateway are served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Those that `--gateway` and `--map-listener` choose, which may be none.
    ByFlags,
    /// That of its own Service.
    Own,
    /// That of its own Service. Routes that were published at the shared address also stay there.
    OwnAndShared,
}

/// Why a Gateway takes no new routes.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    /// Another release of the chart owns its class. This obstacle also withdraws what is published.
    OtherRelease,
    /// `--gateway-class` does not name its class, which has this name.
    UnlistedClass(String),
    /// Its settings cannot be followed. This is its condition `Accepted`.
    Refused(Condition),
    /// It lacks an address that it asks for. This is its condition `Programmed`.
    MissingAddress(Condition),
    /// Its Service does not have its new annotations or source ranges yet, which may make it private.
    OutdatedService,
}

impl Verdict {
    /// The verdict of a Gateway about which only the flags decide, as about all those in manifests.
    pub const BY_FLAGS: &Verdict = &Verdict { place: Place::ByFlags, obstacle: None };

    pub fn has_own_address(&self) -> bool {
        self.place != Place::ByFlags
    }

    /// Whether another `sync` may be responsible for the Gateway, and for the statuses that name it.
    pub fn is_of_other_class(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::OtherRelease | Obstacle::UnlistedClass(_)))
    }

    /// The condition `Accepted` of a Gateway whose settings cannot be followed.
    pub fn refusal(&self) -> Option<&Condition> {
        match &self.obstacle {
            Some(Obstacle::Refused(condition)) => Some(condition),
            _ => None,
        }
    }

    /// Whether the Service of the Gateway is created, and follows its settings.
    pub fn updates_service(&self) -> bool {
        self.has_own_address() && !self.is_of_other_class() && self.refusal().is_none()
    }

    /// Whether the rules of the Gateway depend on those that are already published.
    pub fn relies_on_published(&self) -> bool {
        self.place == Place::OwnAndShared || self.obstacle.is_some()
    }
}

impl Obstacle {
    /// The reason and the cause, for a status.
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
