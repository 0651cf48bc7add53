//! Decides whether this fleet serves a Gateway, and defines the status conditions that preserve
//! this choice across restarts.

use tradewind_import::choices::gateway_verdict::{GatewayObstacle, GatewayPlace, GatewayVerdict};
use tradewind_import::kubernetes::api::object::Gateway;
use tradewind_import::kubernetes::{Gateways, RouteCondition};

const NOT_CHOSEN_REASON: &str = "NotChosen";
/// The cause and the next step for a Gateway that no fleet serves.
pub(super) const NOT_CHOSEN: (&str, &str) = (
    "the Gateway is not served because it may be intended for internal use only",
    "pass --gateway for each Gateway that the fleet should serve (sync.gateways in the chart)",
);

/// The condition type that marks a listener as possibly private: its port is neither 80 nor 443,
/// but its Gateway has or had one of these ports. The mark lets a restarted `sync` know this even
/// after the public listener was removed.
pub(super) const MAY_BE_PRIVATE: &str = "tradewind.dev/MayBePrivate";

/// The condition type that shows whether a Gateway with its own address also has routes at the
/// shared address.
pub(super) const SHARED_ADDRESS: &str = "tradewind.dev/SharedAddress";
/// The annotation of a Gateway that withdraws its routes from the shared address when set to
/// `false`.
pub(super) const SHARED_ADDRESS_ANNOTATION: &str = "tradewind.dev/shared-address";

pub(super) fn not_chosen() -> RouteCondition {
    RouteCondition::fails(NOT_CHOSEN_REASON, format!("{}; {}", NOT_CHOSEN.0, NOT_CHOSEN.1))
}

/// Whether a `sync` has marked a Gateway as not chosen.
pub(super) fn was_not_chosen(gateway: &Gateway) -> bool {
    let of_listeners = gateway.status.listeners.iter().flat_map(|it| &it.conditions);
    gateway.status.conditions.iter().chain(of_listeners).any(|one| one.reason == NOT_CHOSEN_REASON)
}

/// Whether a `sync` has marked a listener of a Gateway as possibly private.
pub(super) fn has_private_mark(gateway: &Gateway) -> bool {
    gateway
        .status
        .listeners
        .iter()
        .flat_map(|it| &it.conditions)
        .any(|it| it.r#type == MAY_BE_PRIVATE)
}

/// Whether no fleet serves a Gateway, judging by its status.
///
/// A fleet that serves a Gateway writes the status of its listeners, so an empty list means that
/// none does. If the Gateway has lost its own address, the list is left over, and is ignored.
pub(super) fn is_unclaimed(gateway: &Gateway, gateways: &Gateways) -> bool {
    let name = gateway.full_name();
    match gateways.choices.verdict(&name).obstacle {
        Some(GatewayObstacle::OtherRelease) => false,
        Some(GatewayObstacle::UnlistedClass(_)) => gateway.status.listeners.is_empty(),
        _ => {
            let had_own_address =
                gateway.status.conditions.iter().any(|it| it.r#type == SHARED_ADDRESS);
            is_excluded(&name, gateways) && (gateway.status.listeners.is_empty() || had_own_address)
        }
    }
}

/// Whether this fleet leaves the status of a Gateway to other fleets. A Gateway does not have to be
/// chosen if it has no supported listener, or if its listeners are mapped.
pub(super) fn is_excluded(name: &str, gateways: &Gateways) -> bool {
    gateways.choices.verdict(name).is_of_other_class()
        || gateways.names.contains(name) && !is_served(name, gateways)
}

/// Whether this fleet has an address for the routes of a Gateway.
pub(super) fn is_served(name: &str, gateways: &Gateways) -> bool {
    gateways.serves(name) || gateways.choices.maps_gateway(name)
}

/// Returns the `Accepted` condition for a Gateway that this fleet does not serve, and for its
/// routes. Another fleet that serves the Gateway overwrites it. Returns `None` if the Gateway is
/// known to belong to another release of the chart.
pub(super) fn exclusion_condition(verdict: &GatewayVerdict) -> Option<RouteCondition> {
    match &verdict.obstacle {
        Some(GatewayObstacle::OtherRelease) => None,
        Some(unlisted @ GatewayObstacle::UnlistedClass(_)) => {
            let RouteCondition { reason, message, .. } = unlisted.condition();
            Some(RouteCondition::fails(reason, format!("{message}; {}", unlisted.next_step())))
        }
        _ => Some(not_chosen()),
    }
}

/// Returns the `SHARED_ADDRESS` condition for a Gateway with its own address. The reason
/// `NotChosen` also records that the Gateway must not be published at the shared address
/// automatically; see `was_not_chosen`.
pub(super) fn shared_address(place: GatewayPlace) -> Option<RouteCondition> {
    match place {
        GatewayPlace::ByFlags => None,
        GatewayPlace::Own => {
            let message = "the Gateway's routes are served only at its dedicated address";
            Some(RouteCondition::fails(NOT_CHOSEN_REASON, message))
        }
        GatewayPlace::OwnAndShared => {
            let message = format!(
                "routes already published at the shared address stay published until the Gateway \
                 is annotated with {SHARED_ADDRESS_ANNOTATION}: \"false\""
            );
            Some(RouteCondition { holds: true, reason: "StillPublished", message })
        }
    }
}
