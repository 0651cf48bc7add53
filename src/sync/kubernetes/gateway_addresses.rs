//! Whether a Gateway has the address that it asks for, and whether its own address works.

use tradewind_import::choices::gateway_verdict::{GatewayObstacle, GatewayPlace};
use tradewind_import::kubernetes::api::object::{Gateway, Service};
use tradewind_import::kubernetes::{Cluster, RouteCondition};

use super::addresses::{PublishedAddress, of_service};
use super::listener_status::PENDING;
use super::outcome::SyncOutcome;

pub(super) const NOT_ASSIGNED: &str = "AddressNotAssigned";

/// Returns an obstacle if a Gateway requests an address in `spec.addresses` that is not in
/// `actual`.
pub(super) fn missing_address(
    gateway: &Gateway,
    actual: &[PublishedAddress],
    place: GatewayPlace,
) -> Option<GatewayObstacle> {
    let refused = |why: String| {
        Some(GatewayObstacle::Refused(RouteCondition::fails("UnsupportedAddress", why)))
    };
    if let Some(why) = gateway.spec.unsupported_address() {
        return refused(why);
    }

    // Collect the requested addresses, and refuse the types that cannot be requested.
    let is_own = place != GatewayPlace::ByFlags;
    let mut wanted = Vec::new();
    for address in gateway.spec.addresses.iter() {
        let kind = address.r#type.as_deref().unwrap_or("IPAddress");
        if kind != "IPAddress" && (kind != "Hostname" || is_own && !address.value.is_empty()) {
            return refused(format!("unsupported address type {kind}"));
        }
        if !address.value.is_empty() {
            wanted.push(&address.value);
        }
    }

    // Explain why the first missing one is not available.
    let missing = wanted
        .iter()
        .find(|it| PublishedAddress::parse(it).is_none_or(|it| !actual.contains(&it)))?;
    let (reason, why) = match (is_own, actual.is_empty()) {
        (true, _) if wanted.len() > 1 => {
            ("AddressNotUsable", "a Service can request only one address")
        }
        (true, true) => (
            NOT_ASSIGNED,
            "the load balancer has not assigned this address; check the Events of the Gateway's \
             Service",
        ),
        (true, false) => ("AddressNotUsable", "the Gateway's Service has a different address"),
        (false, true) => (NOT_ASSIGNED, "no node address is available; see --publish-address"),
        (false, false) => {
            ("AddressNotUsable", "the nodes have a different address; see --gateway-services")
        }
    };

    let message = format!("the Gateway requests address {missing}, but {why}");
    Some(GatewayObstacle::MissingAddress(RouteCondition::fails(reason, message)))
}

/// Returns the addresses of a Gateway's Service once they reach the Gateway's rules. Until then,
/// the error is the Gateway's `Programmed` condition.
pub(super) fn working_addresses(
    gateway: &Gateway,
    service: Option<&Service>,
    cluster: &Cluster,
    outcome: &SyncOutcome,
) -> Result<Vec<PublishedAddress>, RouteCondition> {
    let name = gateway.full_name();
    if let Some(problem) = outcome.address_problem(&name) {
        return Err(problem);
    }

    // The Service must exist and have an address.
    let service =
        service.ok_or(RouteCondition::fails(NOT_ASSIGNED, "the Gateway has no Service yet"))?;
    let addresses = of_service(service);
    if addresses.is_empty() {
        return Err(RouteCondition::fails(
            NOT_ASSIGNED,
            format!("{} has no address yet", service.source()),
        ));
    }

    // None of its ports on the nodes may be refused.
    let mapped =
        outcome.gateways.choices.mapped_listeners.range((name.clone(), 0)..=(name, u16::MAX));
    if let Some(why) = mapped.flat_map(|(_, port)| port).find_map(|it| outcome.port_refusal(it)) {
        return Err(RouteCondition::fails(PENDING, why));
    }

    // At least one ready node must have all of these ports.
    let is_ready = cluster.slices(service.namespace(), service.name()).any(|slice| {
        slice.spec.ports.len() == service.spec.ports.len()
            && slice.spec.endpoints.iter().any(|it| it.conditions.ready != Some(false))
    });
    if !is_ready {
        let message = format!("no ready node exposes the ports of {}", service.source());
        return Err(RouteCondition::fails(PENDING, message));
    }

    Ok(addresses)
}
