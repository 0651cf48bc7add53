//! Computes the status of each BackendTLSPolicy.

use std::collections::{BTreeMap, BTreeSet};

use super::api::object::{Policy, Route, Service};
use super::api::references::ObjectReference;
use super::backend_tls::{BackendTls, authorities};
use super::cluster::Cluster;
use super::routes::RouteState;
use crate::condition::RouteCondition;

pub struct PolicyState<'a> {
    pub policy: &'a Policy,
    /// The Gateways whose routes lead to a Service of this policy, as `NAMESPACE/NAME`.
    pub gateways: BTreeSet<&'a str>,
    pub accepted: RouteCondition,
    pub references: RouteCondition,
}

pub fn policy_states<'a>(cluster: &'a Cluster, routes: &'a [RouteState]) -> Vec<PolicyState<'a>> {
    let mut policies: Vec<&Policy> =
        cluster.of_kind("BackendTLSPolicy").filter_map(|it| it.typed()).collect();
    if policies.is_empty() {
        return Vec::new();
    }

    policies.sort_by_key(|policy| &policy.metadata.creation_timestamp);
    let users = gateways_by_service(cluster, routes);
    let mut oldest = BTreeMap::new();
    let mut states = Vec::new();

    for policy in policies {
        // Collect the Gateways of the policy's Services, and check for an older policy on each.
        let mut gateways = BTreeSet::new();
        let mut refusal = None;
        for target in policy.spec.target_refs.iter().filter(|it| it.has_kind("Service")) {
            let service = (policy.namespace(), target.name());
            gateways.extend(users.get(&service).into_iter().flatten());
            let first = *oldest.entry((service, &target.section_name)).or_insert(policy);
            if first.key != policy.key {
                let message = format!(
                    "an older policy, {}, already applies to {}",
                    first.source(),
                    target.name()
                );
                refusal = Some(RouteCondition::fails("Conflicted", message));
            }
            refusal = refusal.or_else(|| missing_port(policy, target, cluster));
        }

        // Check the policy's own settings and CAs.
        let unresolved = authorities(policy, cluster).err();
        let reason = if unresolved.is_some() { "NoValidCACertificate" } else { "Invalid" };
        let flaw =
            BackendTls::read(policy, cluster).err().map(|why| RouteCondition::fails(reason, why));
        states.push(PolicyState {
            policy,
            gateways,
            accepted: refusal.or(flaw).unwrap_or(RouteCondition::holds("Accepted")),
            references: unresolved.unwrap_or(RouteCondition::holds("ResolvedRefs")),
        });
    }

    states
}

/// Returns a failed condition if `sectionName` names no port of the Service. Such a typo leaves the
/// Service without TLS.
fn missing_port(
    policy: &Policy,
    target: &ObjectReference,
    cluster: &Cluster,
) -> Option<RouteCondition> {
    let service = cluster.find::<Service>(policy.namespace(), target.name())?;
    let name = target.section_name.as_ref()?;
    service.spec.ports.iter().all(|port| port.name != *name).then(|| {
        RouteCondition::fails("TargetNotFound", format!("{} has no port {name}", service.source()))
    })
}

fn gateways_by_service<'a>(
    cluster: &'a Cluster,
    routes: &'a [RouteState],
) -> BTreeMap<(&'a str, &'a str), BTreeSet<&'a str>> {
    let mut gateways: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for RouteState { route: (kind, namespace, name), parents, .. } in routes {
        let route = cluster.get(kind, namespace, name).and_then(|it| it.typed::<Route>());
        let rules = route.into_iter().flat_map(|route| route.spec.rules.iter().flatten());

        for backend in rules.flat_map(|rule| &rule.backend_refs) {
            let service = (backend.namespace.as_deref().unwrap_or(namespace), &*backend.name);
            let accepting = parents.iter().filter(|parent| parent.accepted.holds);
            gateways.entry(service).or_default().extend(accepting.map(|it| it.gateway.as_str()));
        }
    }
    gateways
}
