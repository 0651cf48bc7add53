//! Reports the kinds that `sync` may not read, as far as the cluster's routes can depend on them.

use super::objects::{Cluster, list};
use crate::translation::Translation;

pub(super) const ALLOW: &str = "give the account the role in docs/guides/kubernetes.md#permissions";

pub(super) fn report(cluster: &Cluster, all: &mut Translation) {
    let gateways = || cluster.of_kind("Gateway").filter(|gateway| cluster.has_gateway(gateway));
    for kind in &cluster.unreadable {
        let matters = match *kind {
            // An ingress class that needs one reports that itself.
            "ConfigMap" => cluster.of_kind("BackendTLSPolicy").next().is_some(),
            "Secret" | "Ingress" | "IngressClass" | "Gateway" | "GatewayClass" => true,
            "Namespace" => gateways()
                .flat_map(|gateway| list(&gateway.spec()["listeners"]))
                .any(|listener| listener["allowedRoutes"]["namespaces"]["from"] == "Selector"),
            _ => gateways().next().is_some(),
        };
        if matters {
            all.note_gap(&format!("{kind} objects"), "the account may not list them", ALLOW);
        }
    }
}
