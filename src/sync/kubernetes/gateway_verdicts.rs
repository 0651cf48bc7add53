//! Decides the verdict for each Gateway: where it is served, and whether it takes new routes.
//!
//! Invariant: a Gateway with its own address publishes no new route at the shared address.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::choices::Choices;
use tradewind_import::choices::gateway_verdict::{GatewayObstacle, GatewayPlace, GatewayVerdict};
use tradewind_import::kubernetes::api::gateway::Infrastructure;
use tradewind_import::kubernetes::api::object::{Gateway, GatewayClass};
use tradewind_import::kubernetes::{Cluster, Gateways, RouteCondition, may_decide_access};

use super::addresses::{PublishedAddress, of_service};
use super::gateway_addresses::missing_address;
use super::gateway_choice::{SHARED_ADDRESS, SHARED_ADDRESS_ANNOTATION, was_not_chosen};
use super::gateway_classes::{self, INVALID_PARAMETERS};
use super::gateway_services::GatewayServices;

/// What the verdicts depend on.
struct VerdictInputs<'a> {
    cluster: &'a Cluster,
    choices: &'a Choices,
    services: Option<&'a GatewayServices>,
    /// The addresses of the ordinary ports, as far as they are known.
    shared: &'a [PublishedAddress],
}

/// Adds the verdicts to `choices`, together with the ports of the Gateways that have their own
/// address.
pub(super) fn decide(
    choices: &mut Choices,
    cluster: &Cluster,
    services: Option<&GatewayServices>,
    shared: &[PublishedAddress],
) {
    let facts = VerdictInputs { cluster, choices, services, shared };
    let were_shared = facts.were_shared();

    let mut verdicts = BTreeMap::new();
    for gateway in cluster.gateways() {
        if let Some(class) = cluster.class_of(gateway) {
            verdicts.insert(gateway.full_name(), facts.verdict(gateway, class, &were_shared));
        }
    }

    choices.verdicts = verdicts;
    if let Some(services) = services {
        services.map_listeners(cluster, choices);
    }
}

impl VerdictInputs<'_> {
    fn verdict(
        &self,
        gateway: &Gateway,
        class: &GatewayClass,
        were_shared: &BTreeSet<String>,
    ) -> GatewayVerdict {
        // Decide at which address the Gateway belongs.
        let name = gateway.full_name();
        let is_chosen = self.is_chosen(&name);
        let place = if is_chosen || self.services.is_none() {
            GatewayPlace::ByFlags
        } else if were_shared.contains(&name) && !has_left_shared_address(gateway) {
            GatewayPlace::OwnAndShared
        } else {
            GatewayPlace::Own
        };

        // Serve the Gateway if its class is served. Without `--gateway-services`, being chosen is
        // enough, because `Entrances` has already checked the class.
        let is_served = gateway_classes::is_served(class, self.cluster, self.choices)
            || is_chosen && self.services.is_none();
        if is_served {
            return GatewayVerdict { place, obstacle: self.obstacle(gateway, class, place) };
        }

        // Leave the Gateway to another release of the chart if that release owns its class.
        let is_of_other_release = gateway_classes::is_from_chart(class)
            && !self.services.is_some_and(|it| it.template.may_share_release_with(class));
        if is_of_other_release && !is_chosen {
            return GatewayVerdict {
                place: GatewayPlace::ByFlags,
                obstacle: Some(GatewayObstacle::OtherRelease),
            };
        }

        // The class is not listed, so the Gateway keeps what it has, but gets nothing new.
        let service = self.services.and_then(|it| it.service_of(gateway, self.cluster));
        let has_nothing = place == GatewayPlace::Own && service.is_none();
        GatewayVerdict {
            place: if has_nothing { GatewayPlace::ByFlags } else { place },
            obstacle: Some(GatewayObstacle::UnlistedClass(class.name().to_owned())),
        }
    }

    fn is_chosen(&self, name: &String) -> bool {
        self.choices.gateways.contains(name) || self.choices.maps_gateway(name)
    }

    /// Why a Gateway of a served class takes no new routes.
    fn obstacle(
        &self,
        gateway: &Gateway,
        class: &GatewayClass,
        place: GatewayPlace,
    ) -> Option<GatewayObstacle> {
        // Refuse parameters that may restrict access. With its own address, that includes those
        // which only describe a deployment, since they may make its load balancer private.
        if let Some(parameters) = &gateway.spec.infrastructure.parameters_ref
            && (place != GatewayPlace::ByFlags || may_decide_access(parameters))
        {
            let message = "unsupported parametersRef kind";
            return Some(GatewayObstacle::Refused(RouteCondition::fails(
                INVALID_PARAMETERS,
                message,
            )));
        }

        let of_class = gateway_classes::acceptance(class, self.choices);
        if !of_class.holds {
            return Some(GatewayObstacle::Refused(of_class));
        }

        if place != GatewayPlace::ByFlags {
            return self.obstacle_at_own_address(gateway);
        }

        // Check the requested addresses only for a Gateway at the shared address. With
        // `--map-listener`, the operator has chosen where its listeners are served.
        let name = gateway.full_name();
        if self.choices.maps_gateway(&name) || !self.choices.gateways.contains(&name) {
            return None;
        }
        missing_address(gateway, self.shared, place)
    }

    fn obstacle_at_own_address(&self, gateway: &Gateway) -> Option<GatewayObstacle> {
        let services = self.services?;

        // An annotation or a label that cannot be read may be meant to make the Service private.
        let Infrastructure { annotations, labels, .. } = &gateway.spec.infrastructure;
        if !annotations.flaws.is_empty() || !labels.flaws.is_empty() {
            let why = "the annotations and labels in spec.infrastructure must be strings";
            return Some(GatewayObstacle::Refused(RouteCondition::fails(INVALID_PARAMETERS, why)));
        }

        if let Err(why) = services.template.source_ranges(gateway) {
            return Some(GatewayObstacle::Refused(RouteCondition::fails(INVALID_PARAMETERS, why)));
        }

        let addresses = services.service_of(gateway, self.cluster).map(of_service);
        if let Some(missing) =
            missing_address(gateway, &addresses.unwrap_or_default(), GatewayPlace::Own)
        {
            return Some(missing);
        }
        services
            .lacks_new_settings(gateway, self.cluster)
            .then_some(GatewayObstacle::OutdatedService)
    }

    /// The Gateways that have been served at the shared address. A published route alone does not
    /// prove this, because it may have just moved to a private Gateway.
    fn were_shared(&self) -> BTreeSet<String> {
        let Some(recorded) = &self.cluster.published.input.shared_gateways else {
            return self.were_shared_by_status();
        };
        let is_recorded =
            |it: &&Gateway| recorded.get(&it.full_name()).is_some_and(|uid| uid == it.uid());
        self.cluster.gateways().filter(is_recorded).map(|it| it.full_name()).collect()
    }

    /// Infers from their statuses which Gateways were at the shared address, if the stored input
    /// has no record of them. A status is valid evidence, since a new Gateway has none.
    fn were_shared_by_status(&self) -> BTreeSet<String> {
        let is_shared =
            |text: &str| PublishedAddress::parse(text).is_some_and(|it| self.shared.contains(&it));
        let mut certain = BTreeSet::new();
        let mut served_somewhere = BTreeSet::new();

        for gateway in self.cluster.gateways() {
            let status = &gateway.status;
            if self.is_chosen(&gateway.full_name())
                || status.conditions.iter().any(|it| it.is_true(SHARED_ADDRESS))
                || status.addresses.iter().any(|it| is_shared(it.text()))
            {
                certain.insert(gateway.full_name());
            } else if !status.listeners.is_empty() {
                served_somewhere.insert(gateway.full_name());
            }
        }

        let with_published_routes = Gateways::published(self.cluster, certain.clone());
        certain.extend(&served_somewhere & &with_published_routes);
        certain
    }
}

fn has_left_shared_address(gateway: &Gateway) -> bool {
    gateway.annotation(SHARED_ADDRESS_ANNOTATION) == Some("false") || was_not_chosen(gateway)
}
