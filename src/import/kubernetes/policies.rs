//! Policies that are attached to a Gateway, a route or a Service (GEP-713).
//!
//! Only BackendTLSPolicy is translated. Invariant: any other policy closes the routes that it may
//! apply to, unless it is known not to protect them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::objects::{Cluster, Object, list};
use super::selectors::selects;
use crate::missing::Note;

const BACKEND_TLS: &str = "BackendTLSPolicy";

/// The kinds of targets through which a policy can affect a route.
const TARGET_KINDS: [&str; 6] =
    ["GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute", "Service", "Namespace"];

/// The fields of a policy that only name its targets.
const TARGET_FIELDS: [&str; 3] = ["targetRef", "targetRefs", "targetSelectors"];

/// The labels with which Istio's policies select the pods of a Gateway.
const GATEWAY_LABELS: [&str; 2] =
    ["gateway.networking.k8s.io/gateway-name", "istio.io/gateway-name"];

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
    /// By the kind and name of the target, each with its reference.
    named: BTreeMap<(String, String), Vec<(&'a Object, Value)>>,
    /// Each with one entry of its `targetSelectors`.
    selecting: Vec<(&'a Object, &'a Value)>,
}

/// An object that policies may be attached to. It does not have to be in the input.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) kind: &'a str,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    /// The name of a listener or a rule. None if any section may be meant.
    pub(super) section: Option<&'a str>,
}

/// Whether an object is a policy that can affect a route.
pub(super) fn is_policy(object: &Object) -> bool {
    let mut targets = references(object);
    targets.extend_from_slice(list(&object.spec()["targetSelectors"]));
    targets.iter().any(|target| TARGET_KINDS.iter().any(|kind| target["kind"] == *kind))
}

impl<'a> Policies<'a> {
    pub(super) fn of(cluster: &'a Cluster) -> Policies<'a> {
        let mut policies = Policies { cluster, named: BTreeMap::new(), selecting: Vec::new() };
        for policy in cluster.policies() {
            for reference in references(policy) {
                let text = |key: &str| reference[key].as_str().unwrap_or_default().to_owned();
                let key = (text("kind"), text("name"));
                policies.named.entry(key).or_default().push((policy, reference));
            }
            let selectors = list(&policy.spec()["targetSelectors"]).iter();
            policies.selecting.extend(selectors.map(|selector| (policy, selector)));
        }
        policies
    }

    /// The BackendTLSPolicy of a Service's port. One that names the port takes precedence, and then
    /// the oldest. If the Service is not in the input, any port may be meant.
    pub(super) fn backend_tls(
        &self,
        namespace: &str,
        name: &str,
        port: &Value,
    ) -> Option<&'a Object> {
        let service = self.cluster.get("Service", namespace, name);
        let is_meant = |section: &Value| {
            let has_name = |own: &Value| own["port"] == *port && own["name"] == *section;
            section.is_null()
                || service.is_none_or(|it| list(&it.spec()["ports"]).iter().any(has_name))
        };
        let named = self.named.get(&("Service".to_owned(), name.to_owned()))?;
        let applying = named.iter().filter(|(policy, reference)| {
            policy.key.0 == BACKEND_TLS
                && (policy.namespace() == namespace || !policy.has_namespace())
                && is_meant(&reference["sectionName"])
        });
        let first = applying.min_by_key(|(policy, reference)| {
            (
                reference["sectionName"].is_null(),
                policy.body["metadata"]["creationTimestamp"].as_str(),
            )
        });
        first.map(|(policy, _)| *policy)
    }

    /// A note for each policy that may apply to a target.
    pub(super) fn notes(&self, target: Target<'_>) -> Vec<Note> {
        let object = self.cluster.get(target.kind, target.namespace, target.name);
        let is_unscoped = matches!(target.kind, "GatewayClass" | "Namespace");
        // A manifest without a namespace can be applied to any namespace.
        let is_anywhere = is_unscoped || object.is_some_and(|object| !object.has_namespace());
        let is_beside = |policy: &Object| {
            is_anywhere || !policy.has_namespace() || policy.namespace() == target.namespace
        };
        let named = self.named.get(&(target.kind.to_owned(), target.name.to_owned()));
        let named = named.into_iter().flatten().filter(|(policy, reference)| {
            let sections = reference["sectionName"].as_str().zip(target.section);
            let is_here = match reference["namespace"].as_str() {
                Some(namespace) => is_anywhere || namespace == target.namespace,
                None => is_beside(policy),
            };
            is_here && sections.is_none_or(|(wanted, own)| wanted == own)
        });
        let selecting = self.selecting.iter().filter(|(policy, selector)| {
            let by_labels = json!({
                "matchLabels": selector["matchLabels"],
                "matchExpressions": selector["matchExpressions"],
            });
            let is_selected =
                object.and_then(|object| selects(&by_labels, &object.body["metadata"]["labels"]));
            selector["kind"] == target.kind
                && (is_beside(policy) || !selector["namespaces"].is_null())
                && is_selected != Some(false)
        });
        let policies = named.map(|(policy, _)| *policy).chain(selecting.map(|(policy, _)| *policy));
        let policies = policies.filter(|policy| policy.key.0 != BACKEND_TLS);
        policies.map(note).chain(object.and_then(plugins_note)).collect()
    }
}

/// The targets that a policy names.
fn references(policy: &Object) -> Vec<Value> {
    let spec = policy.spec();
    let mut references = Vec::new();
    for field in ["targetRef", "targetRefs"] {
        match &spec[field] {
            Value::Array(several) => references.extend_from_slice(several),
            Value::Null => {}
            one => references.push(one.clone()),
        }
    }
    if policy.group().ends_with(".istio.io") {
        let labels = &spec["selector"]["matchLabels"];
        let names = GATEWAY_LABELS.iter().filter_map(|label| labels[*label].as_str());
        references.extend(names.map(|name| json!({ "kind": "Gateway", "name": name })));
    }
    references
}

fn note(policy: &Object) -> Note {
    let source = policy.source();
    if is_harmless(policy) {
        let what = format!("{source}: this policy is not translated");
        return Note::new(what, "write what it does into the rule: docs/reference/rules.md");
    }
    let what = format!("{source}: this policy is not translated, and may protect the route");
    Note::closing(what, "write what it does as filters, or detach the policy if it is not needed")
}

fn plugins_note(object: &Object) -> Option<Note> {
    let plugins = object.body["metadata"]["annotations"][PLUGINS_ANNOTATION].as_str()?;
    let what = format!("{}: the plugins {plugins} may protect the route", object.source());
    let instead = format!("write what they do as filters, or remove {PLUGINS_ANNOTATION}");
    Some(Note::closing(what, instead))
}

fn is_harmless(policy: &Object) -> bool {
    let mut known = HARMLESS.iter();
    let known = known.find(|(group, kind, _)| *group == policy.group() && *kind == policy.key.0);
    let Some((_, _, fields)) = known else { return false };
    let is_listed = |name: &str| {
        TARGET_FIELDS.contains(&name) || fields.split(' ').any(|own| own == "*" || own == name)
    };
    policy.spec().as_object().into_iter().flatten().all(|(key, value)| {
        let parts = value.as_object().filter(|parts| !parts.is_empty());
        is_listed(key)
            || parts.is_some_and(|all| all.keys().all(|part| is_listed(&format!("{key}.{part}"))))
    })
}
