//! Which address each Gateway has: the shared one or its own, and whether that is what it asks for.
//!
//! Invariant: a Gateway with its own address publishes nothing new at the shared one.

use std::collections::BTreeSet;

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::{Gateway, Service};
use tradewind_import::kubernetes::{Cluster, Condition, Gateways};

use super::addresses::{Address, of_service};
use super::gateway_choice::{
    SHARED_ADDRESS, SHARED_ADDRESS_ANNOTATION, UNSUPPORTED_ADDRESS, was_not_chosen,
};
use super::gateway_services::GatewayServices;
use super::listener_status::PENDING;
use super::outcome::Outcome;

pub(super) const NOT_ASSIGNED: &str = "AddressNotAssigned";

/// Completes the choices. `shared` has the addresses of the ordinary ports, as far as they are known.
pub(super) fn choose(
    choices: &mut Choices,
    cluster: &Cluster,
    services: Option<&GatewayServices>,
    shared: &[Address],
) {
    let is_named = |name: &String| choices.gateways.contains(name) || choices.maps_gateway(name);
    if let Some(services) = services {
        let (named, own) = cluster.gateways().map(|it| it.full_name()).partition(is_named);
        choices.still_shared = &still_shared(cluster, named, shared) & &own;
        choices.own_addresses = own;
        services.map_listeners(cluster, choices);
    }
    for gateway in cluster.gateways().filter(|it| !it.spec.addresses.is_empty()) {
        let name = gateway.full_name();
        let missing = match services.filter(|_| choices.own_addresses.contains(&name)) {
            Some(services) => {
                let own = services.service_of(gateway, cluster).map(of_service);
                missing_address(gateway, &own.unwrap_or_default(), true)
            }
            // The operator has chosen where its listeners are served.
            None if choices.maps_gateway(&name) || !choices.gateways.contains(&name) => None,
            None => missing_address(gateway, shared, false),
        };
        choices.missing_addresses.extend(missing.map(|missing| (name, missing)));
    }
}

/// The Gateways that were served at the shared address, and have not left it.
fn still_shared(
    cluster: &Cluster,
    mut known: BTreeSet<String>,
    shared: &[Address],
) -> BTreeSet<String> {
    let is_shared = |text: &str| Address::parse(text).is_some_and(|it| shared.contains(&it));
    let mut open = BTreeSet::new();
    for gateway in cluster.gateways().filter(|it| !was_not_chosen(it)) {
        let status = &gateway.status;
        if status.conditions.iter().any(|it| it.is_true(SHARED_ADDRESS))
            || status.addresses.iter().any(|it| is_shared(it.text()))
        {
            known.insert(gateway.full_name());
        }
        if gateway.annotation(SHARED_ADDRESS_ANNOTATION) != Some("false") {
            open.insert(gateway.full_name());
        }
    }
    if open.is_subset(&known) { open } else { &open & &Gateways::published(cluster, known) }
}

/// The reason and the message for a Gateway whose `spec.addresses` are not all among the `actual` ones.
fn missing_address(
    gateway: &Gateway,
    actual: &[Address],
    is_own: bool,
) -> Option<(&'static str, String)> {
    let mut wanted = Vec::new();
    for address in gateway.spec.addresses.iter() {
        let kind = address.r#type.as_deref().unwrap_or("IPAddress");
        if kind != "IPAddress" && (kind != "Hostname" || is_own && !address.value.is_empty()) {
            let message = format!("an address of the type {kind} cannot be requested");
            return Some((UNSUPPORTED_ADDRESS, message));
        }
        wanted.extend(Some(&address.value).filter(|value| !value.is_empty()));
    }
    let missing =
        wanted.iter().find(|it| Address::parse(it).is_none_or(|it| !actual.contains(&it)))?;
    let (reason, why) = match (is_own, actual.is_empty()) {
        (true, _) if wanted.len() > 1 => {
            ("AddressNotUsable", "a Service can ask for only one address")
        }
        (true, true) => {
            (NOT_ASSIGNED, "no load balancer has assigned it; see the Events of its Service")
        }
        (true, false) => ("AddressNotUsable", "its Service has another address"),
        (false, true) => {
            (NOT_ASSIGNED, "sync knows no address of the nodes; see --publish-address")
        }
        (false, false) => {
            ("AddressNotUsable", "the nodes have another address; see --gateway-services")
        }
    };
    Some((reason, format!("it asks for {missing}, but {why}")))
}

/// The addresses of a Gateway's Service once they lead to its rules, or else its condition `Programmed`.
pub(super) fn working(
    gateway: &Gateway,
    service: Option<&Service>,
    cluster: &Cluster,
    outcome: &Outcome,
) -> Result<Vec<Address>, Condition> {
    let name = gateway.full_name();
    if let Some(problem) = outcome.address_problem(&name) {
        return Err(problem);
    }
    let service = service.ok_or(Condition::fails(NOT_ASSIGNED, "it has no Service yet"))?;
    let addresses = of_service(service);
    if addresses.is_empty() {
        return Err(Condition::fails(
            NOT_ASSIGNED,
            format!("{} has no address yet", service.source()),
        ));
    }
    let mapped =
        outcome.gateways.choices.mapped_listeners.range((name.clone(), 0)..=(name, u16::MAX));
    if let Some(why) = mapped.flat_map(|(_, port)| port).find_map(|it| outcome.port_refusal(it)) {
        return Err(Condition::fails(PENDING, why));
    }
    let is_ready = cluster.slices(service.namespace(), service.name()).any(|slice| {
        slice.spec.ports.len() == service.spec.ports.len()
            && slice.spec.endpoints.iter().any(|it| it.conditions.ready != Some(false))
    });
    if !is_ready {
        let message = format!("no ready node has the ports of {}", service.source());
        return Err(Condition::fails(PENDING, message));
    }
    Ok(addresses)
}
