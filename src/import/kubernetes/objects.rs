//! Objects by kind, namespace and name.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::import::fields::text_of;
use crate::import::missing::{Missing, Note};
use crate::import::translation::Translation;

/// Kind, namespace and name of an object.
pub(crate) type Key = (String, String, String);

/// One object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Object {
    pub(crate) key: Key,
    pub(crate) body: Value,
    /// The file, where there is one.
    file: String,
}

/// What manifests or an API server have.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    objects: BTreeMap<Key, Object>,
    /// The controller whose gateways count. None for manifests: there everything counts, and
    /// services are reached at their names.
    pub(crate) controller: Option<String>,
}

/// Kinds that are read.
const KINDS: [&str; 9] = [
    "HTTPRoute",
    "GRPCRoute",
    "Gateway",
    "GatewayClass",
    "Ingress",
    "IngressClass",
    "Service",
    "EndpointSlice",
    "ReferenceGrant",
];

/// Groups of further kinds that say something to a proxy.
const GROUPS: [&str; 8] = [
    "gateway.networking.k8s.io",
    "traefik.io",
    "traefik.containo.us",
    "k8s.nginx.org",
    "gateway.envoyproxy.io",
    "projectcontour.io",
    "networking.istio.io",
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
    pub(crate) fn of_kind(kind: &str, mut body: Value) -> Option<Object> {
        body["kind"] = json!(kind);
        Object::read(body, "")
    }

    pub(crate) fn spec(&self) -> &Value {
        &self.body["spec"]
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.key.1
    }

    pub(crate) fn name(&self) -> &str {
        &self.key.2
    }

    /// For people: `HTTPRoute shop/web of a.yaml`.
    pub(super) fn source(&self) -> String {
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
    pub(crate) fn for_controller(controller: Option<String>) -> Cluster {
        Cluster { objects: BTreeMap::new(), controller }
    }

    /// Adds a document: an object, or a list of them.
    pub(crate) fn add(&mut self, mut body: Value, file: &str, all: &mut Translation) {
        let is_list = body["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        if let (true, Value::Array(items)) = (is_list, body["items"].take()) {
            return items.into_iter().for_each(|item| self.add(item, file, all));
        }
        let Some(object) = Object::read(body, file) else { return };
        let group = object.body["apiVersion"].as_str().unwrap_or_default();
        let group = group.split_once('/').map_or("", |(group, _)| group);
        if KINDS.contains(&&*object.key.0) {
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
    pub(crate) fn put(&mut self, object: Object) {
        self.objects.insert(object.key.clone(), object);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.objects.remove(key);
    }

    /// Replaces all objects of a kind.
    pub(crate) fn replace(&mut self, kind: &str, objects: Vec<Object>) {
        self.objects.retain(|key, _| key.0 != kind);
        objects.into_iter().for_each(|object| self.put(object));
    }

    pub(crate) fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Object> {
        self.objects.values().filter(move |object| object.key.0 == kind)
    }

    pub(super) fn get(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        self.objects.get(&(kind.to_owned(), namespace.to_owned(), name.to_owned()))
    }

    /// Whether this comes from an API server, which has everything that is referred to.
    pub(super) fn is_live(&self) -> bool {
        self.controller.is_some()
    }

    /// Whether a gateway belongs to this controller.
    pub(crate) fn has_gateway(&self, gateway: &Object) -> bool {
        let Some(controller) = &self.controller else { return true };
        let class = gateway.spec()["gatewayClassName"].as_str().unwrap_or_default();
        self.of_kind("GatewayClass")
            .any(|one| one.name() == class && one.spec()["controllerName"] == json!(controller))
    }
}

/// The entries of a list; none where there is none.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
