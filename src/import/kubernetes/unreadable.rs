//! Reports the kinds of objects that `sync` has no permission to list, if the cluster's routes may
//! depend on them.
//!
//! Invariant: while a kind of policy cannot be listed, the routes of the Gateway API serve no host
//! or match that is not yet published.

use std::collections::BTreeMap;

use super::api::gateway::FromNamespaces;
use super::api::object::Route;
use super::cluster::Cluster;
use super::listener_sets::Listeners;
use super::precedence::RankedRule;
use crate::missing::Note;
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
            input.closes_new_routes |= is_policy(kind);
            all.note_gap(
                &format!("{kind} objects"),
                "the service account is not allowed to list these resources",
                ALLOW,
            );
        }
    }
}

/// Closes the hosts and matches of a rule that are not yet published, if a policy that cannot be
/// listed may protect them. A rule that is published in part is split.
pub(super) fn close_new_parts(
    rule: RankedRule,
    route: &Route,
    cluster: &Cluster,
) -> Vec<RankedRule> {
    let kinds: Vec<&str> = cluster.unreadable.iter().copied().filter(|it| is_policy(it)).collect();
    if kinds.is_empty() {
        return vec![rule];
    }
    let what = format!(
        "new routes are closed because the service account is not allowed to list {} objects, \
         which may protect them",
        kinds.join(", ")
    );

    // Group the hosts by the alternatives that are new for them. `None` means all hosts.
    let RankedRule { draft, conditions, position } = &rule;
    let hosts = draft.hosts.iter().map(Some).chain(draft.hosts.is_empty().then_some(None));
    let mut groups: BTreeMap<(bool, Vec<usize>), Vec<String>> = BTreeMap::new();
    for host in hosts {
        let (published, new): (Vec<usize>, Vec<usize>) =
            (0..draft.alternatives.len()).partition(|index| {
                cluster.published.has_match(route, &draft.port, host, &draft.alternatives[*index])
            });
        for part in [(false, published), (true, new)].into_iter().filter(|it| !it.1.is_empty()) {
            groups.entry(part).or_default().extend(host.cloned());
        }
    }

    // Make a rule of each group. The published ones come first, so that one keeps the name.
    let mut parts = Vec::new();
    for ((is_new, indices), hosts) in groups {
        let mut part = draft.clone();
        part.hosts = hosts;
        part.alternatives = indices.iter().map(|it| draft.alternatives[*it].clone()).collect();
        if is_new {
            part.note(Note::closing(&what, ALLOW));
        }
        if !parts.is_empty() {
            part.name = format!("{}.{}", draft.name, parts.len() + 1);
        }

        let conditions = indices.iter().map(|it| conditions[*it]).collect();
        parts.push(RankedRule { draft: part, conditions, position: *position });
    }
    parts
}

/// Whether a kind attaches settings to routes. GEP-713 requires this suffix.
fn is_policy(kind: &str) -> bool {
    kind.ends_with("Policy")
}
