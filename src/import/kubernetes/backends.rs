//! Resolves references to Services into targets: their DNS names, or the addresses of their ready
//! endpoints.

use std::collections::BTreeSet;

use serde_json::json;
use tradewind_rules::syntax::quantity::show_share;

use super::api::object::{Object, ReferenceGrant, Route, Service};
use super::api::references::ObjectReference;
use super::api::route::{BackendReference, RouteFilter};
use super::api::service::{PortReference, ServicePort};
use super::backend_tls::BackendTls;
use super::cluster::{Cluster, GATEWAY_GROUP};
use super::listeners::RouteContext;
use super::route_rules::rule_names;
use super::{endpoints, route_filters, zones};
use crate::condition::RouteCondition;
use crate::draft::Draft;
use crate::missing::Note;
use crate::pools::segment;
use crate::weights::{EndpointSource, TargetSet};

/// The targets that the backend references of a route resolve to.
#[derive(Debug, Default)]
pub(super) struct Backends {
    sets: Vec<TargetSet>,
    /// The CA certificates from the BackendTLSPolicies of the Services.
    authorities: BTreeSet<String>,
    /// The permitted references to Services in other namespaces, in the format of
    /// `StoredInput::granted`.
    pub(super) granted: Vec<String>,
    /// The error of the first reference that cannot be resolved.
    pub(super) failure: Option<RouteCondition>,
    /// The total weight of the unresolved references, whose share of the requests gets a 500. It
    /// stays 0 if the other backends take over that share.
    failing_weight: u64,
    notes: Vec<Note>,
}

/// A reference to a port of a Service.
pub(super) struct ServiceReference<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) port: &'a PortReference,
    pub(super) weight: u64,
    /// The scheme: `http`, `https`, `h2c` or `tcp`. The port's `appProtocol` can override every
    /// scheme but `tcp`.
    pub(super) scheme: &'a str,
    /// The name in the certificates of the Service's pods. Invariant: it is set only with `https`.
    pub(super) server_name: Option<&'a str>,
}

impl<'a> ServiceReference<'a> {
    pub(super) fn new(
        namespace: &'a str,
        name: &'a str,
        port: &'a PortReference,
        scheme: &'a str,
    ) -> Self {
        ServiceReference { namespace, name, port, weight: 1, scheme, server_name: None }
    }
}

impl Backends {
    /// Resolves the `backendRefs` of a route's rule, or the `backendRef` of a mirror.
    pub(super) fn of_references(
        references: &[BackendReference],
        scheme: &str,
        route: &Route,
        surroundings: &RouteContext<'_>,
    ) -> Backends {
        let cluster = surroundings.cluster;
        let mut backends = Backends::default();

        for reference in references {
            let name = &reference.name;
            let kind = reference.kind.as_deref().unwrap_or("Service");
            let namespace = reference.namespace.as_deref().unwrap_or(route.namespace());
            let weight = reference.weight.unwrap_or(1);
            let sets_before = backends.sets.len();

            // Add the Service, if the route may refer to it.
            if kind != "Service" || !matches!(&*reference.group, "" | "core") {
                backends.fail("InvalidKind", format!("{kind} {name} is not a Service"));
            } else if !may_use(route, namespace, name, cluster) {
                let message = format!(
                    "reference to Service {namespace}/{name} is not permitted by any \
                     ReferenceGrant"
                );
                backends.fail("RefNotPermitted", message);
            } else {
                if namespace != route.namespace() {
                    backends.granted.push(grant(route, namespace, name));
                }
                let plain = ServiceReference::new(namespace, name, &reference.port, scheme);
                backends.add_with_policy(&ServiceReference { weight, ..plain }, surroundings);
            }

            // Count the share of an unresolved reference, or apply the filters of a resolved one.
            let is_unresolved = backends.sets.len() == sets_before;
            if is_unresolved {
                if surroundings.gateways.choices.has_gateway_services {
                    backends.failing_weight += weight;
                }
            } else if references.len() > 1 {
                backends.add_filters(&reference.filters);
            }
        }

        backends
    }

    /// Applies the filters of a backend reference to the set that was added last.
    fn add_filters(&mut self, filters: &[RouteFilter]) {
        let Some((set, earlier)) = self.sets.split_last_mut() else { return };
        match route_filters::of_backend(filters) {
            Ok(edits) => set.request_headers = edits,
            Err(note) => self.notes.push(note),
        }

        let has_headers =
            |other: &&TargetSet| other.request_headers.is_some() || set.request_headers.is_some();
        // A rule lists each address only once, so one Service cannot get two different sets of
        // headers.
        if earlier.iter().filter(has_headers).any(|other| other.service == set.service) {
            self.notes.push(route_filters::for_whole_rule());
        } else if earlier.iter().filter(has_headers).any(|other| other.name == set.name) {
            set.name = format!("{}-{}", set.name, earlier.len());
        }
    }

    fn add_with_policy(&mut self, plain: &ServiceReference<'_>, surroundings: &RouteContext<'_>) {
        let RouteContext { cluster, policies, .. } = surroundings;
        let policy = policies.backend_tls(plain.namespace, plain.name, plain.port);

        match policy.map(|policy| BackendTls::read(policy, cluster)) {
            None => self.add(plain, cluster),
            Some(_) if plain.scheme == "tcp" => {
                let why = "a BackendTLSPolicy requires TLS, but TCP routes connect to their targets \
                     without TLS";
                self.fail("InvalidBackendTLS", why.to_owned());
            }
            Some(Ok(BackendTls { hostname, authorities })) => {
                self.authorities.extend(authorities);
                self.add(
                    &ServiceReference { scheme: "https", server_name: Some(hostname), ..*plain },
                    cluster,
                );
            }
            Some(Err(why)) => self.fail("InvalidBackendTLS", why),
        }
    }

    fn fail(&mut self, reason: &'static str, message: String) {
        self.failure.get_or_insert(RouteCondition::fails(reason, message));
    }

    /// Adds the targets of a Service, or records why the reference cannot be resolved.
    pub(super) fn add(&mut self, reference: &ServiceReference<'_>, cluster: &Cluster) {
        let ServiceReference { namespace, name, port, weight, scheme, server_name } = *reference;

        // Find the Service and its port. Manifests need not contain the Service.
        let object = cluster.find::<Service>(namespace, name);
        let service = object.map(|it| &*it.spec);
        if service.is_none() && cluster.is_live() {
            return self.fail("BackendNotFound", format!("Service {namespace}/{name} not found"));
        }

        let is_external = service.is_some_and(|one| one.r#type == "ExternalName");
        if is_external && cluster.is_live() && !cluster.allows_external_names {
            let message = format!(
                "Service {namespace}/{name} is of type ExternalName, which requires running \
                 sync with --external-names"
            );
            return self.fail("BackendNotFound", message);
        }

        let declared = service.and_then(|service| service.port(port));
        let has_port =
            declared.is_some() || is_external || service.is_none_or(|it| it.ports.is_empty());
        let number =
            if has_port { declared.map_or(port.number(), |declared| declared.port) } else { None };
        let Some(number) = number else {
            let message = format!("Service {namespace}/{name} has no port {}", json!(port));
            return self.fail("BackendNotFound", message);
        };

        // Let the port's `appProtocol` override the scheme.
        let port_scheme = match declared.and_then(|port| port.app_protocol.as_deref()) {
            _ if server_name.is_some() || scheme == "tcp" => None,
            Some("kubernetes.io/h2c") => Some("h2c"),
            Some("https") => Some("https"),
            _ => None,
        };

        // Name the pool. Its targets contain the scheme, so a route that chooses another scheme
        // needs a separate pool.
        let mut identity = format!("{}/{}/{number}", segment(namespace), segment(name));
        if port_scheme.is_none() && scheme != "http" {
            identity = format!("{identity}/{scheme}");
        }
        identity.extend(server_name.map(|name| format!("/{}", segment(name))));
        let scheme = port_scheme.unwrap_or(scheme);

        // Describe how the endpoints are reached. Over TLS, expect the name of the Service, because
        // pods have no certificates for their addresses.
        let has_pods = service.is_some_and(|one| one.selector.is_some());
        let default_server_name =
            (scheme == "https" && has_pods && cluster.is_live()).then(|| dns_name(reference));
        let origin = EndpointSource {
            service: (namespace.to_owned(), name.to_owned()),
            port_name: declared.map(|port| port.name.clone()).unwrap_or_default(),
            scheme: scheme.to_owned(),
            server_name: server_name.map(str::to_owned).or(default_server_name),
            requests_zones: object.is_some_and(zones::are_requested),
        };

        // Build the targets from a DNS name, or else from the endpoints.
        let group = format!("{name}-{number}");
        let group = group[group.len().saturating_sub(60)..].trim_start_matches('-').to_owned();
        let mut set = TargetSet { name: group, service: identity, weight, ..TargetSet::default() };
        match named_address(reference, declared, number, cluster) {
            Some(address) => set.targets.push(origin.target(&address)),
            None => set.origin = Some(origin),
        }

        endpoints::fill(&mut set, cluster);
        self.sets.push(set);
    }

    /// Adds the sets of `other`, and scales all weights so that `other` gets `weight` out of
    /// `total`.
    pub(super) fn join(&mut self, other: Backends, weight: u64, total: u64) {
        for set in &mut self.sets {
            set.weight = set.weight.saturating_mul(total.saturating_sub(weight));
        }
        self.failure = self.failure.take().or(other.failure);

        let others = other.sets.into_iter();
        self.sets.extend(
            others.map(|set| TargetSet { weight: set.weight.saturating_mul(weight), ..set }),
        );
    }

    /// Writes the targets into a draft. Without any backend, an HTTP rule responds with 500.
    pub(super) fn write(self, draft: &mut Draft) {
        if let Some(failure) = &self.failure {
            let instead = if self.failing_weight > 0 {
                "fix the backend; until then, its share of requests fails with 500"
            } else {
                "fix the backend; until then, requests go to the rule's other Services, or fail \
                 with 500 if none remain"
            };
            draft.note(Note::fault(format!("backend: {}", failure.message), instead));
        }

        if !self.authorities.is_empty() {
            draft
                .filters
                .set("targetTls", json!({ "ca": Vec::from_iter(self.authorities).join("\n") }));
        }

        let sets: Vec<TargetSet> = self.sets.into_iter().filter(|set| set.weight > 0).collect();
        for note in self.notes {
            draft.note(note);
        }

        // Fail the share of the requests that belongs to unresolved references.
        if self.failing_weight > 0 && !sets.is_empty() {
            let total = self.failing_weight + sets.iter().map(|set| set.weight).sum::<u64>();
            let percent = show_share(self.failing_weight as f64 / total as f64);
            draft.filters.add("abort", json!({ "percent": percent }));
        }

        // Without backends, respond with 500. A rule that forwards connections cannot respond, so
        // it gets no endpoints instead, which closes the connections.
        if sets.is_empty() && !draft.forwards_connections() {
            draft.set("respond", json!({ "status": 500 }));
        } else {
            draft.set_services(sets);
        }
    }
}

/// Returns the targets of each TCP port of each Service, for use by the routes of other clusters
/// and by handwritten rules.
pub(super) fn all_services(cluster: &Cluster) -> Vec<TargetSet> {
    let mut backends = Backends::default();
    for service in cluster.all::<Service>() {
        let namespace = service.namespace();
        let name = service.name();
        for number in service.spec.ports.iter().filter(|it| it.is_tcp()).filter_map(|it| it.port) {
            let port = &PortReference::Number(number);
            backends.add(&ServiceReference::new(namespace, name, port, "http"), cluster);
            if cluster.unreadable.is_empty() {
                continue;
            }

            // Keep this port's published pools for other schemes. The routes or policies that need
            // them may be among the objects that cannot be read.
            for suffix in cluster.published.suffixes(&format!("pool.{namespace}.{name}.{number}")) {
                let mut parts = suffix.splitn(2, '.');
                let reference =
                    ServiceReference::new(namespace, name, port, parts.next().unwrap_or(suffix));
                backends.add(&ServiceReference { server_name: parts.next(), ..reference }, cluster);
            }
        }
    }

    backends.sets
}

fn dns_name(reference: &ServiceReference<'_>) -> String {
    format!("{}.{}.svc.cluster.local", reference.name, reference.namespace)
}

/// Returns the DNS name and port of a Service, or `None` if its endpoints are used instead. `own`
/// is the Service's declaration of the port `number`, if it has one.
fn named_address(
    reference: &ServiceReference<'_>,
    own: Option<&ServicePort>,
    number: u64,
    cluster: &Cluster,
) -> Option<String> {
    let ServiceReference { namespace, name, .. } = *reference;
    let spec = cluster.find::<Service>(namespace, name).map(|it| &*it.spec);
    let target_port = own.and_then(|own| own.target_port.number()).unwrap_or(number);

    let address = if let Some(external) = spec.filter(|it| it.r#type == "ExternalName") {
        format!("{}:{target_port}", external.external_name.as_deref().unwrap_or_default())
    } else if cluster.is_live() {
        return None;
    } else if spec.is_some_and(|it| it.cluster_ip == "None") {
        // Use the target port, because the name of a headless Service resolves directly to its
        // pods.
        format!("{}:{target_port}", dns_name(reference))
    } else {
        format!("{}:{number}", dns_name(reference))
    };
    Some(address)
}

/// Whether a route may refer to a Service. While ReferenceGrants cannot be read, a route keeps the
/// Services that it already uses, but gains no new ones.
fn may_use(route: &Route, namespace: &str, name: &str, cluster: &Cluster) -> bool {
    let had_it = || match &cluster.published.input.granted {
        Some(granted) => granted.contains(&grant(route, namespace, name)),
        None => cluster.published.has_any(&rule_names(route)),
    };
    is_granted("Service", namespace, name, route, cluster)
        || cluster.unreadable.contains("ReferenceGrant") && had_it()
}

/// Formats an entry of `StoredInput::granted`.
fn grant(route: &Route, namespace: &str, name: &str) -> String {
    format!("{} to {namespace}/{name}", route.source())
}

/// Whether the route or Gateway `by` may refer to the given object of the core API group.
pub(super) fn is_granted(
    kind: &str,
    namespace: &str,
    name: &str,
    by: &Object,
    cluster: &Cluster,
) -> bool {
    let is_from = |it: &ObjectReference| {
        it.group == GATEWAY_GROUP
            && it.has_kind(&by.key.0)
            && it.namespace.as_ref() == Some(&by.key.1)
    };
    let is_to = |it: &ObjectReference| {
        it.group.is_empty() && it.has_kind(kind) && it.name.as_ref().is_none_or(|it| it == name)
    };
    // A field that cannot be read may narrow the grant, so such a grant allows nothing.
    let fits = |it: &ReferenceGrant| {
        it.spec.flaws.is_empty() && it.spec.from.iter().any(is_from) && it.spec.to.iter().any(is_to)
    };

    namespace == by.namespace() || !cluster.is_live() || cluster.in_namespace(namespace).any(fits)
}
