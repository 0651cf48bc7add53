//! Policies that are attached to a Gateway, a route or a Service (GEP-713).
//!
//! Only BackendTLSPolicy is translated. Invariant: any other policy closes the routes that it may
//! apply to, unless it is known not to protect them.

use std::collections::BTreeMap;

use super::api::checked::Checked;
use super::api::object::{Object, Policy, Service};
use super::api::policy::TargetSelector;
use super::api::references::ObjectReference;
use super::api::service::PortReference;
use super::cluster::Cluster;
use super::selectors::selects;
use crate::missing::Note;

const BACKEND_TLS: &str = "BackendTLSPolicy";

/// Kong attaches its plugins, which include authentication, with this annotation on the target.
const PLUGINS_ANNOTATION: &str = "konghq.com/plugins";

/// Policies that do not decide who has access: group, kind, and the harmless fields (`*` for all).
const HARMLESS: [(&str, &str, &str); 12] = [
    ("gateway.networking.k8s.io", "BackendLBPolicy", "*"),
    ("gateway.networking.x-k8s.io", "XBackendTrafficPolicy", "*"),
    ("gateway.nginx.org", "ClientSettingsPolicy", "*"),
    ("gateway.nginx.org", "ObservabilityPolicy", "*"),
    ("gateway.nginx.org", "UpstreamSettingsPolicy", "*"),
    ("kuadrant.io", "DNSPolicy", "*"),
    ("kuadrant.io", "TLSPolicy", "*"),
    ("networking.gke.io", "HealthCheckPolicy", "*"),
    ("telemetry.istio.io", "Telemetry", "*"),
    ("gateway.envoyproxy.io", "SecurityPolicy", "cors"),
    (
        "gateway.envoyproxy.io",
        "BackendTrafficPolicy",
        "circuitBreaker compression compressor connection dns healthCheck http2 httpUpgrade \
         loadBalancer mergeType proxyProtocol rateLimit requestBuffer responseOverride retry \
         tcpKeepalive telemetry timeout useClientProtocol",
    ),
    (
        "gateway.envoyproxy.io",
        "ClientTrafficPolicy",
        "clientIPDetection connection enableProxyProtocol healthCheck http1 http2 http3 path \
         proxyProtocol tcpKeepalive timeout headers.enableEnvoyHeaders headers.preserveXRequestID \
         headers.requestID tls.alpnProtocols tls.ciphers tls.ecdhCurves tls.maxVersion \
         tls.minVersion tls.session tls.signatureAlgorithms",
    ),
];

/// All policies of a cluster, by their targets.
pub(super) struct Policies<'a> {
    cluster: &'a Cluster,
    /// The policies that name a target, each with its reference, keyed by the target's kind and
    /// name.
    named: BTreeMap<(String, String), Vec<(&'a Policy, ObjectReference)>>,
    /// The policies that select targets by labels, once for each entry of their `targetSelectors`.
    selecting: Vec<(&'a Policy, &'a TargetSelector)>,
}

/// An object that policies may be attached to. It does not have to be in the input.
#[derive(Clone, Copy)]
pub(super) struct PolicyTarget<'a> {
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    /// The name of a listener or a rule. `None` matches every section.
    pub(super) section: Option<&'a str>,
}

impl<'a> Policies<'a> {
    pub(super) fn of(cluster: &'a Cluster) -> Policies<'a> {
        let mut policies = Policies { cluster, named: BTreeMap::new(), selecting: Vec::new() };
        for policy in cluster.policies() {
            for reference in policy.spec.references(&policy.group) {
                let key = (reference.kind.clone().unwrap_or_default(), reference.name().to_owned());
                policies.named.entry(key).or_default().push((policy, reference));
            }
            let selectors = policy.spec.target_selectors.iter();
            policies.selecting.extend(selectors.map(|selector| (policy, selector)));
        }
        policies
    }

    /// Finds the BackendTLSPolicy for a port of a Service. A policy that names the port takes
    /// precedence, and then the oldest policy. If the Service is not in the input, every port name
    /// matches.
    pub(super) fn backend_tls(
        &self,
        namespace: &str,
        name: &str,
        port: &PortReference,
    ) -> Option<&'a Policy> {
        let service = self.cluster.find::<Service>(namespace, name);
        let is_meant = |section: &String| {
            service.is_none_or(|it| it.spec.port(port).is_some_and(|own| own.name == *section))
        };

        let named = self.named.get(&("Service".to_owned(), name.to_owned()))?;
        let applying = named.iter().filter(|(policy, reference)| {
            policy.key.0 == BACKEND_TLS
                && (policy.namespace() == namespace || !policy.has_namespace())
                && reference.section_name.as_ref().is_none_or(is_meant)
        });

        let first = applying.min_by_key(|(policy, reference)| {
            (reference.section_name.is_none(), &policy.metadata.creation_timestamp)
        });
        first.map(|(policy, _)| *policy)
    }

    /// A note for each policy that may apply to a target.
    pub(super) fn notes(&self, target: PolicyTarget<'_>) -> Vec<Note> {
        let object = self.cluster.get(target.kind, target.namespace, target.name);
        let is_unscoped = matches!(target.kind, "GatewayClass" | "Namespace");
        // Policies from any namespace apply to a target without one, such as a manifest that could
        // be installed anywhere.
        let is_anywhere = is_unscoped || object.is_some_and(|object| !object.has_namespace());
        let is_beside = |policy: &Object| {
            is_anywhere || !policy.has_namespace() || policy.namespace() == target.namespace
        };

        let named = self.named.get(&(target.kind.to_owned(), target.name.to_owned()));
        let named = named.into_iter().flatten().filter(|(policy, reference)| {
            let sections = reference.section_name.as_ref().zip(target.section);
            let is_here = match &reference.namespace {
                Some(namespace) => is_anywhere || namespace == target.namespace,
                None => is_beside(policy),
            };
            is_here && sections.is_none_or(|(wanted, own)| wanted == own)
        });

        let selecting = self.selecting.iter().filter(|(policy, selector)| {
            let by_labels = Checked::read(selector.labels.clone().into());
            let is_selected = object.and_then(|it| selects(&by_labels, &it.metadata.labels));
            selector.kind == target.kind
                && (is_beside(policy) || selector.namespaces.is_some())
                && is_selected != Some(false)
        });

        let policies = named.map(|(policy, _)| *policy).chain(selecting.map(|(policy, _)| *policy));
        let policies = policies.filter(|policy| policy.key.0 != BACKEND_TLS);
        policies.map(note).chain(object.and_then(|it| plugins_note(it))).collect()
    }
}

fn note(policy: &Policy) -> Note {
    let source = policy.source();
    if is_harmless(policy) {
        let what = format!("{source}: this policy is not translated");
        return Note::new(what, "add equivalent settings to the rule; see docs/reference/rules.md");
    }

    let what =
        format!("{source}: this policy is not translated and may restrict access to the route");
    Note::closing(what, "configure equivalent filters, or detach the policy if it is not needed")
}

fn plugins_note(object: &Object) -> Option<Note> {
    let plugins = object.annotation(PLUGINS_ANNOTATION)?;
    let what =
        format!("{}: the plugins {plugins} may restrict access to the route", object.source());
    let instead =
        format!("replace the plugins with equivalent filters, or remove {PLUGINS_ANNOTATION}");
    Some(Note::closing(what, instead))
}

fn is_harmless(policy: &Policy) -> bool {
    let mut known = HARMLESS.iter();
    let known = known.find(|(group, kind, _)| *group == policy.group && *kind == policy.key.0);
    let Some((_, _, fields)) = known else { return false };

    let is_listed = |name: &str| fields.split(' ').any(|own| own == "*" || own == name);
    policy.spec.settings.iter().all(|(key, value)| {
        let parts = value.as_object().filter(|parts| !parts.is_empty());
        is_listed(key)
            || parts.is_some_and(|all| all.keys().all(|part| is_listed(&format!("{key}.{part}"))))
    })
}
