//! References to services as targets: their names, or the addresses of their ready endpoints.

use serde_json::{Value, json};

use super::listeners::Condition;
use super::objects::{Cluster, Object, list};
use crate::import::draft::Draft;
use crate::import::missing::Note;
use crate::import::weights::{Set, targets};

/// Where references of a route lead.
#[derive(Debug)]
pub(super) struct Backends {
    sets: Vec<Set>,
    /// The first reference that leads nowhere.
    pub(super) failure: Option<Condition>,
}

/// A port of a service.
pub(super) struct Reference<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    /// A number, or the name of one.
    pub(super) port: &'a Value,
    pub(super) weight: u64,
    /// `http`, `https` or `h2c`, unless the service says something else.
    pub(super) scheme: &'a str,
}

impl Backends {
    pub(super) fn new() -> Backends {
        Backends { sets: Vec::new(), failure: None }
    }

    /// Adds the `backendRefs` of a rule of a route.
    pub(super) fn of_rule(
        rule: &Value,
        scheme: &str,
        route: &Object,
        cluster: &Cluster,
    ) -> Backends {
        let mut backends = Backends::new();
        for reference in list(&rule["backendRefs"]) {
            let name = reference["name"].as_str().unwrap_or_default();
            let kind = reference["kind"].as_str().unwrap_or("Service");
            let namespace = reference["namespace"].as_str().unwrap_or(route.namespace());
            if kind != "Service" || !matches!(reference["group"].as_str(), None | Some("" | "core"))
            {
                backends.fail("InvalidKind", format!("{kind} {name} is no Service"));
            } else if !is_granted("Service", namespace, name, route, cluster) {
                let message = format!("no ReferenceGrant allows the Service {namespace}/{name}");
                backends.fail("RefNotPermitted", message);
            } else {
                let weight = reference["weight"].as_u64().unwrap_or(1);
                let port = &reference["port"];
                backends.add(&Reference { namespace, name, port, weight, scheme }, cluster);
            }
        }
        backends
    }

    fn fail(&mut self, reason: &'static str, message: String) {
        self.failure.get_or_insert(Condition::fails(reason, message));
    }

    /// Adds the targets of a service.
    pub(super) fn add(&mut self, reference: &Reference<'_>, cluster: &Cluster) {
        let Reference { namespace, name, port, weight, scheme } = *reference;
        let service = cluster.get("Service", namespace, name);
        if service.is_none() && cluster.is_live() {
            return self.fail("BackendNotFound", format!("there is no Service {namespace}/{name}"));
        }
        let is_external = service.is_some_and(|one| one.spec()["type"] == json!("ExternalName"));
        if is_external && cluster.is_live() {
            let message = format!("the Service {namespace}/{name} has no endpoints of its own");
            return self.fail("BackendNotFound", message);
        }
        let ports = service.map_or(&[][..], |service| list(&service.spec()["ports"]));
        let own = ports.iter().find(|own| own["port"] == *port || own["name"] == *port);
        let number = own.map_or(port, |own| &own["port"]).as_u64();
        let Some(number) = number.filter(|_| own.is_some() || ports.is_empty()) else {
            return self.fail("BackendNotFound", format!("{namespace}/{name} has no port {port}"));
        };
        let scheme = match own.and_then(|own| own["appProtocol"].as_str()) {
            Some("kubernetes.io/h2c") => "h2c",
            Some("https") => "https",
            _ => scheme,
        };
        // The name of a headless Service resolves to its pods, which listen on `targetPort`.
        let is_headless = service.is_some_and(|one| one.spec()["clusterIP"] == json!("None"));
        let of_pods = own.filter(|_| is_headless).and_then(|own| own["targetPort"].as_u64());
        let reached_at = of_pods.unwrap_or(number);
        let addresses = match cluster.is_live() {
            true => endpoints(namespace, name, own, cluster),
            false => vec![format!("{name}.{namespace}.svc.cluster.local:{reached_at}")],
        };
        let url = |address: &String| json!({ "url": format!("{scheme}://{address}") });
        let group = format!("{name}-{number}");
        let group = group[group.len().saturating_sub(60)..].trim_start_matches('-').to_owned();
        self.sets.push(Set { name: group, weight, targets: addresses.iter().map(url).collect() });
    }

    /// Adds sets whose shares are of another whole.
    pub(super) fn join(&mut self, other: Backends, weight: u64, total: u64) {
        for set in &mut self.sets {
            set.weight = set.weight.saturating_mul(total.saturating_sub(weight));
        }
        let others = other.sets.into_iter();
        self.sets
            .extend(others.map(|set| Set { weight: set.weight.saturating_mul(weight), ..set }));
    }

    /// Writes the targets into a rule, or the error that clients get without any.
    pub(super) fn write(self, draft: &mut Draft) {
        if let Some(failure) = &self.failure {
            let instead =
                "the other services of the rule get its share, or clients a 500 if there is none";
            draft.note(Note::new(format!("backendRefs: {}", failure.message), instead));
        }
        let has_services = self.sets.iter().any(|set| set.weight > 0);
        let sets = self.sets.into_iter().filter(|set| set.weight > 0).collect();
        let targets = targets(sets);
        match targets.is_empty() {
            true if has_services => draft.set("respond", json!({ "status": 503 })),
            true => draft.set("respond", json!({ "status": 500 })),
            false => draft.set("targets", json!(targets)),
        }
    }
}

/// The addresses of the ready endpoints of a port. If there are none, those of the endpoints that
/// are terminating but still serving, which kube-proxy uses too.
fn endpoints(namespace: &str, name: &str, port: Option<&Value>, cluster: &Cluster) -> Vec<String> {
    let port_name = port.and_then(|port| port["name"].as_str()).unwrap_or_default();
    let mut ready = Vec::new();
    let mut terminating = Vec::new();
    for slice in cluster.slices(namespace, name) {
        let ports = list(&slice.body["ports"]).iter();
        let mut ports = ports.filter(|port| port["name"].as_str().unwrap_or_default() == port_name);
        let Some(port) = ports.find_map(|port| port["port"].as_u64()) else { continue };
        for endpoint in list(&slice.body["endpoints"]) {
            let conditions = &endpoint["conditions"];
            let addresses = if conditions["ready"] != json!(false) {
                &mut ready
            } else if conditions["terminating"] == json!(true)
                && conditions["serving"] == json!(true)
            {
                &mut terminating
            } else {
                continue;
            };
            let address = list(&endpoint["addresses"]).first().and_then(Value::as_str);
            addresses.extend(address.map(|address| match address.contains(':') {
                true => format!("[{address}]:{port}"),
                false => format!("{address}:{port}"),
            }));
        }
    }
    let mut addresses = if ready.is_empty() { terminating } else { ready };
    addresses.sort();
    addresses.dedup();
    addresses
}

/// Whether a route or a Gateway may refer to the object of this kind, namespace and name.
pub(super) fn is_granted(
    kind: &str,
    namespace: &str,
    name: &str,
    by: &Object,
    cluster: &Cluster,
) -> bool {
    let fits = |grant: &Object| {
        let from = list(&grant.spec()["from"]).iter().any(|from| {
            from["kind"] == json!(by.key.0) && from["namespace"] == json!(by.namespace())
        });
        let to = list(&grant.spec()["to"]).iter().any(|to| {
            to["kind"] == json!(kind) && (to["name"].is_null() || to["name"] == json!(name))
        });
        from && to
    };
    namespace == by.namespace()
        || !cluster.is_live()
        || cluster.in_namespace("ReferenceGrant", namespace).any(fits)
}
