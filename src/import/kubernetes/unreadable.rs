//! Reports the kinds of objects that `sync` has no permission to list, if the cluster's routes may
//! depend on them.

use super::api::gateway::FromNamespaces;
use super::cluster::Cluster;
use super::listener_sets::Listeners;
use crate::translation::Translation;

pub(super) const ALLOW: &str =
    "grant the service account the role described in docs/guides/kubernetes.md#permissions";

pub(super) fn report(cluster: &Cluster, all: &mut Translation) {
    let listeners = Listeners::of(cluster);
    all.input.hides_routes |= cluster.hides_listener_sets();

    for kind in &cluster.unreadable {
        let matters = match *kind {
            // Only the CAs of policies matter here. A missing ConfigMap of ingress-nginx is
            // reported for its ingress class.
            "ConfigMap" => cluster.of_kind("BackendTLSPolicy").next().is_some(),
            "Secret" | "Ingress" | "IngressClass" | "Gateway" | "GatewayClass" => true,
            "ListenerSet" => cluster.hides_listener_sets(),
            "Namespace" => {
                let mut from = listeners.all().map(|it| it.spec.allowed_routes.namespaces.from);
                from.any(|it| it == Some(FromNamespaces::Selector)) || cluster.hides_listener_sets()
            }
            "TLSRoute" | "TCPRoute" => listeners
                .all()
                .any(|it| all.choices.route_kinds(it.gateway, it.spec).contains(kind)),
            _ => cluster.gateways().next().is_some(),
        };

        if matters {
            let input = &mut all.input;
            input.hides_ingresses |= kind.starts_with("Ingress");
            input.hides_routes |= kind.starts_with("Gateway") || kind.ends_with("Route");
            all.note_gap(
                &format!("{kind} objects"),
                "the service account is not allowed to list these resources",
                ALLOW,
            );
        }
    }
}
