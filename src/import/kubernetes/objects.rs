//! Objects by kind, namespace and name.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::policies::is_policy;
use super::published::Published;
use crate::fields::text_of;
use crate::missing::{Missing, Note};
use crate::translation::Translation;

pub const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// Kind, namespace and name of an object.
pub type Key = (String, String, String);

/// One object.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    pub key: Key,
    pub body: Value,
    /// The file, where there is one.
    file: String,
}

/// What manifests or an API server have.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    objects: BTreeMap<Key, Object>,
    /// The EndpointSlices in `objects`, by the namespace and name of their Service.
    slices: BTreeMap<(String, String), BTreeSet<Key>>,
    /// The policies in manifests. Those of different groups can have the same key.
    policies: Vec<Object>,
    /// The controller whose gateways count. None for manifests: there everything counts, and
    /// services are reached at their names.
    pub controller: Option<String>,
    /// Whether the input has the settings of a Traefik, which then serves Ingresses without a class.
    pub(crate) has_traefik: bool,
    /// The kinds that the API server refuses to show. What is known of them may be incomplete.
    pub unreadable: BTreeSet<&'static str>,
    /// Whether a needed ConfigMap is listed, but its content could not be read.
    pub has_unread_config_map: bool,
    /// The rules that the fleet had when `sync` last read them.
    pub published: Published,
    /// Whether routes of an API server may lead to ExternalName Services.
    pub allows_external_names: bool,
}

/// Kinds that are read.
const KINDS: [&str; 12] = [
    "Namespace",
    "HTTPRoute",
    "GRPCRoute",
    "Gateway",
    "GatewayClass",
    "Ingress",
    "IngressClass",
    "ConfigMap",
    "Secret",
    "Service",
    "EndpointSlice",
    "ReferenceGrant",
];

/// The kinds of Traefik's API groups that are read.
pub(super) const TRAEFIK_KINDS: [&str; 5] =
    ["IngressRoute", "Middleware", "TraefikService", "TLSOption", "ServersTransport"];

/// Groups of further kinds that say something to a proxy.
const GROUPS: [&str; 9] = [
    "gateway.networking.k8s.io",
    "traefik.io",
    "traefik.containo.us",
    "k8s.nginx.org",
    "gateway.envoyproxy.io",
    "projectcontour.io",
    "networking.istio.io",
    "security.istio.io",
    "configuration.konghq.com",
];

impl Object {
    /// Reads an object; none where it has no kind or name.
    pub(crate) fn read(body: Value, file: &str) -> Option<Object> {
        let text =
            |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let metadata = &body["metadata"];
        let namespace = text(&metadata["namespace"]).unwrap_or_else(|| "default".to_owned());
        let key = (text(&body["kind"])?, namespace, text_of(&metadata["name"])?);
        Some(Object { key, body, file: file.to_owned() })
    }

    /// Reads an object from a list of its kind, which does not name it again.
    pub fn of_kind(kind: &str, mut body: Value) -> Option<Object> {
        body["kind"] = json!(kind);
        Object::read(body, "")
    }

    pub fn spec(&self) -> &Value {
        &self.body["spec"]
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.key.1
    }

    pub fn name(&self) -> &str {
        &self.key.2
    }

    /// `NAMESPACE/NAME`.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace(), self.name())
    }

    /// Whether the object states its namespace. If not, it is kept under `default`.
    pub(super) fn has_namespace(&self) -> bool {
        self.body["metadata"]["namespace"].as_str().is_some_and(|text| !text.is_empty())
    }

    /// The API group; empty for the core group.
    pub(super) fn group(&self) -> &str {
        let version = self.body["apiVersion"].as_str().unwrap_or_default();
        version.split_once('/').map_or("", |(group, _)| group)
    }

    /// The namespace and name of the Service, if this is an EndpointSlice.
    pub fn service_of_slice(&self) -> Option<(String, String)> {
        let name = self.body["metadata"]["labels"]["kubernetes.io/service-name"].as_str()?;
        (self.key.0 == "EndpointSlice").then(|| (self.namespace().to_owned(), name.to_owned()))
    }

    /// For people: `HTTPRoute shop/web of a.yaml`.
    pub fn source(&self) -> String {
        let (kind, namespace, name) = &self.key;
        let file = if self.file.is_empty() { String::new() } else { format!(" of {}", self.file) };
        format!("{kind} {namespace}/{name}{file}")
    }

    /// The beginning of the ids of its rules. No namespace has a dot in it.
    pub(super) fn id(&self) -> String {
        format!("{}.{}", self.namespace(), self.name())
    }
}

impl Cluster {
    /// Of an API server, for one controller; of manifests for none.
    pub fn for_controller(controller: Option<String>) -> Cluster {
        Cluster { controller, ..Cluster::default() }
    }

    /// Adds a document: an object, or a list of them.
    pub(crate) fn add(&mut self, mut body: Value, file: &str, all: &mut Translation) {
        let is_list = body["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        if let (true, Value::Array(items)) = (is_list, body["items"].take()) {
            return items.into_iter().for_each(|item| self.add(item, file, all));
        }
        let Some(object) = Object::read(body, file) else { return };
        if is_policy(&object) {
            return self.policies.push(object);
        }
        let group = object.group();
        // Istio has a kind with the same name.
        let is_other_gateway = object.key.0 == "Gateway" && group != GATEWAY_GROUP;
        if KINDS.contains(&&*object.key.0) && !is_other_gateway
            || is_traefik_object(group, &object.key.0)
        {
            if self.objects.contains_key(&object.key) {
                let what = "there is another object of this kind and name, which takes precedence";
                return all.note(&object.source(), Note::new(what, "remove one of them"));
            }
            self.put(object);
        } else if matches!(&*object.key.0, "TCPRoute" | "TLSRoute" | "UDPRoute") {
            all.note(&object.source(), Missing::Tcp.note(&object.key.0));
        } else if GROUPS.contains(&group) {
            let what = format!("objects of {group} of this kind are not read");
            let instead =
                "write what it does as rules: docs/guides/migrating.md#terms-of-other-proxies";
            all.note(&object.source(), Note::new(what, instead));
        }
    }

    /// Adds or replaces an object.
    pub fn put(&mut self, object: Object) {
        self.remove(&object.key);
        if let Some(service) = object.service_of_slice() {
            self.slices.entry(service).or_default().insert(object.key.clone());
        }
        self.objects.insert(object.key.clone(), object);
    }

    pub fn remove(&mut self, key: &Key) {
        let service = self.objects.remove(key).and_then(|object| object.service_of_slice());
        if let Some(service) = service
            && let Some(slices) = self.slices.get_mut(&service)
        {
            slices.remove(key);
            if slices.is_empty() {
                self.slices.remove(&service);
            }
        }
    }

    /// Replaces all objects of a kind.
    pub fn replace(&mut self, kind: &str, objects: Vec<Object>) {
        let keys: Vec<Key> = self.of_kind(kind).map(|object| object.key.clone()).collect();
        keys.iter().for_each(|key| self.remove(key));
        objects.into_iter().for_each(|object| self.put(object));
    }

    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Object> {
        self.starting_at(kind, "").take_while(move |object| object.key.0 == kind)
    }

    pub(super) fn in_namespace<'a>(
        &'a self,
        kind: &'a str,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Object> {
        let objects = self.starting_at(kind, namespace);
        objects.take_while(move |object| object.key.0 == kind && object.namespace() == namespace)
    }

    /// The objects in the order of their keys, from the first one of this kind and namespace.
    fn starting_at(&self, kind: &str, namespace: &str) -> impl Iterator<Item = &Object> {
        let first = (kind.to_owned(), namespace.to_owned(), String::new());
        self.objects.range(first..).map(|(_, object)| object)
    }

    /// All HTTPRoutes and GRPCRoutes.
    pub(super) fn routes(&self) -> impl Iterator<Item = &Object> {
        self.of_kind("HTTPRoute").chain(self.of_kind("GRPCRoute"))
    }

    pub(super) fn policies(&self) -> impl Iterator<Item = &Object> {
        self.objects.values().filter(|object| is_policy(object)).chain(&self.policies)
    }

    /// The EndpointSlices of a Service.
    pub(super) fn slices(&self, namespace: &str, name: &str) -> impl Iterator<Item = &Object> {
        let keys = self.slices.get(&(namespace.to_owned(), name.to_owned()));
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key))
    }

    /// An object that states no namespace, such as a Namespace or a GatewayClass.
    pub(super) fn unscoped(&self, kind: &str, name: &str) -> Option<&Object> {
        self.get(kind, "default", name).filter(|object| !object.has_namespace())
    }

    pub fn get(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        self.objects.get(&(kind.to_owned(), namespace.to_owned(), name.to_owned()))
    }

    /// Whether this comes from an API server, which has everything that is referred to.
    pub(super) fn is_live(&self) -> bool {
        self.controller.is_some()
    }

    /// Whether an object may seem not to be served only because another one cannot be read.
    pub fn hides_entrances(&self) -> bool {
        let kinds = ["Ingress", "IngressClass", "Gateway", "GatewayClass", "ReferenceGrant"];
        kinds.iter().any(|kind| self.unreadable.contains(kind))
    }

    /// Whether a gateway belongs to this controller.
    pub fn has_gateway(&self, gateway: &Object) -> bool {
        let Some(controller) = &self.controller else { return true };
        let class = gateway.spec()["gatewayClassName"].as_str().unwrap_or_default();
        let class = self.unscoped("GatewayClass", class);
        class.is_some_and(|class| class.spec()["controllerName"] == json!(controller))
    }
}

fn is_traefik_object(group: &str, kind: &str) -> bool {
    matches!(group, "traefik.io" | "traefik.containo.us") && TRAEFIK_KINDS.contains(&kind)
}

/// The annotations of an object.
pub(super) fn annotations(object: &Object) -> impl Iterator<Item = (&String, &Value)> {
    object.body["metadata"]["annotations"].as_object().into_iter().flatten()
}

/// The entries of a list; none where there is none.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
