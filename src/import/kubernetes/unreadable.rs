//! Reports the kinds that `sync` may not read, as far as the cluster's routes can depend on them.

use super::api::gateway::FromNamespaces;
use super::cluster::Cluster;
use crate::translation::Translation;

pub(super) const ALLOW: &str = "give the account the role in docs/guides/kubernetes.md#permissions";

pub(super) fn report(cluster: &Cluster, all: &mut Translation) {
    let listeners = || cluster.gateways().flat_map(|gateway| &gateway.spec.listeners);
    for kind in &cluster.unreadable {
        let matters = match *kind {
            // An ingress class that needs one reports that itself.
            "ConfigMap" => cluster.of_kind("BackendTLSPolicy").next().is_some(),
            "Secret" | "Ingress" | "IngressClass" | "Gateway" | "GatewayClass" => true,
            "Namespace" => listeners()
                .any(|it| it.allowed_routes.namespaces.from == Some(FromNamespaces::Selector)),
            "TLSRoute" | "TCPRoute" => cluster.gateways().any(|gateway| {
                let mut listeners = gateway.spec.listeners.iter();
                listeners.any(|it| all.choices.route_kinds(gateway, it).contains(kind))
            }),
            _ => cluster.gateways().next().is_some(),
        };
        if matters {
            let input = &mut all.input;
            input.hides_ingresses |= kind.starts_with("Ingress");
            input.hides_routes |= kind.starts_with("Gateway") || kind.ends_with("Route");
            all.note_gap(&format!("{kind} objects"), "the account may not list them", ALLOW);
        }
    }
}
