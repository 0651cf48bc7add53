//! Stores Kubernetes objects by kind, namespace and name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use serde::Deserialize;
use serde_json::Value;
use tradewind_model::lock::Locked;

use super::api::gateway::FromNamespaces;
use super::api::object::{
    AnyObject, EndpointSlice, Gateway, GatewayClass, Key, Kind, ObjectList, Policy, Route,
};
use super::published::PublishedRules;
use crate::missing::{Missing, Note};
use crate::translation::Translation;

pub const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// The objects that were read from manifests or from an API server.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    objects: BTreeMap<Key, AnyObject>,
    /// The EndpointSlices in `objects`, by the namespace and name of their Service.
    slices: BTreeMap<(String, String), BTreeSet<Key>>,
    /// The Services that were looked up, whether they exist or not.
    used_services: Arc<Mutex<BTreeSet<Key>>>,
    /// The policies from manifests. They are not in `objects`, because policies of different API
    /// groups can have the same key.
    policies: Vec<AnyObject>,
    /// The name of the controller whose Gateways are translated. It is `None` for manifests, where
    /// all Gateways are translated and Services are reached by their DNS names.
    pub controller: Option<String>,
    /// Whether the input contains Traefik's settings. Traefik then serves the Ingresses without a
    /// class.
    pub(crate) has_traefik: bool,
    /// The kinds to which the API server denies access. Objects of these kinds may be missing.
    pub unreadable: BTreeSet<&'static str>,
    /// Whether a needed ConfigMap is listed, but its content could not be read.
    pub has_unread_config_map: bool,
    /// The rules that the fleet had when `sync` last read them.
    pub published: PublishedRules,
    /// Whether routes of an API server may lead to ExternalName Services.
    pub allows_external_names: bool,
}

/// The standard kinds that are read from manifests.
const KINDS: [&str; 13] = [
    "Namespace",
    "HTTPRoute",
    "GRPCRoute",
    "TLSRoute",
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
pub(super) const TRAEFIK_KINDS: [&str; 7] = [
    "IngressRoute",
    "IngressRouteTCP",
    "Middleware",
    "MiddlewareTCP",
    "TraefikService",
    "TLSOption",
    "ServersTransport",
];

/// The API groups that configure proxies. An object of these groups that is not read gets a note.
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

impl Cluster {
    /// Creates an empty cluster. Pass the controller's name for an API server, and `None` for
    /// manifests.
    pub fn for_controller(controller: Option<String>) -> Cluster {
        Cluster { controller, ..Cluster::default() }
    }

    /// Adds a document: an object, or a list of them.
    pub(crate) fn add(&mut self, body: Value, file: &str, all: &mut Translation) {
        // Unpack a list.
        if let Ok(ObjectList { kind, items: Some(items), .. }) = ObjectList::deserialize(&body)
            && kind.ends_with("List")
        {
            for item in items {
                self.add(item, file, all);
            }
            return;
        }

        let Some(object) = AnyObject::read(None, body, file) else { return };
        if object.typed::<Policy>().is_some_and(|it| it.spec.affects_routes(&it.group)) {
            return self.policies.push(object);
        }

        // Store the kinds that are translated, and report other kinds that configure a proxy.
        let group = object.group.as_str();
        // Istio has its own kind called `Gateway`, which is not translated.
        let is_other_gateway = object.key.0 == "Gateway" && group != GATEWAY_GROUP;
        if KINDS.contains(&&*object.key.0) && !is_other_gateway
            || object.key.0 == "TCPRoute" && !all.choices.mapped_listeners.is_empty()
            || is_traefik_object(group, &object.key.0)
        {
            if self.objects.contains_key(&object.key) {
                let what = "another object with the same kind and name takes precedence";
                return all.note(&object.source(), Note::new(what, "remove one of the duplicates"));
            }
            self.put(object);
        } else if object.key.0 == "UDPRoute" {
            all.note(&object.source(), Missing::Udp.note(&object.key.0));
        } else if object.key.0 == "TCPRoute" {
            all.note(&object.source(), Missing::Tcp.note(&object.key.0));
        } else if GROUPS.contains(&group) {
            let what = format!("unsupported resource kind in API group {group}");
            let instead = "write equivalent rules manually; see \
                           docs/guides/migrating.md#terms-of-other-proxies";
            all.note(&object.source(), Note::new(what, instead));
        }
    }

    /// Adds or replaces an object.
    pub fn put(&mut self, object: AnyObject) {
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
    pub fn replace(&mut self, kind: &str, objects: Vec<AnyObject>) {
        let keys: Vec<Key> = self.of_kind(kind).map(|object| object.key.clone()).collect();
        for key in &keys {
            self.remove(key);
        }

        for object in objects {
            self.put(object);
        }
    }

    pub fn of_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a AnyObject> {
        self.starting_at(kind, "").take_while(move |object| object.key.0 == kind)
    }

    pub fn all<T: Kind>(&self) -> impl Iterator<Item = &T> {
        self.of_kind(T::NAME).filter_map(AnyObject::typed)
    }

    pub fn in_namespace<T: Kind>(&self, namespace: &str) -> impl Iterator<Item = &T> {
        let objects = self.starting_at(T::NAME, namespace);
        objects.take_while(move |it| it.namespace() == namespace).map_while(AnyObject::typed)
    }

    /// The objects in the order of their keys, from the first one of this kind and namespace.
    fn starting_at(&self, kind: &str, namespace: &str) -> impl Iterator<Item = &AnyObject> {
        let first = (kind.to_owned(), namespace.to_owned(), String::new());
        self.objects.range(first..).map(|(_, object)| object)
    }

    pub(super) fn routes(&self) -> impl Iterator<Item = &Route> {
        ["HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute"]
            .into_iter()
            .flat_map(|kind| self.of_kind(kind))
            .filter_map(AnyObject::typed)
    }

    pub(super) fn policies(&self) -> impl Iterator<Item = &Policy> {
        let all = self.objects.values().chain(&self.policies).filter_map(AnyObject::typed);
        all.filter(|policy: &&Policy| policy.spec.affects_routes(&policy.group))
    }

    /// Whether a Service was looked up by its name since `forget_used_services`.
    pub fn is_used_service(&self, key: &Key) -> bool {
        self.used_services.locked().contains(key)
    }

    pub fn forget_used_services(&self) {
        self.used_services.locked().clear();
    }

    /// The EndpointSlices of a Service.
    pub fn slices(&self, namespace: &str, name: &str) -> impl Iterator<Item = &EndpointSlice> {
        let keys = self.slices.get(&(namespace.to_owned(), name.to_owned()));
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key)?.typed())
    }

    /// Finds an object that has no namespace, such as a Namespace or a GatewayClass.
    pub(super) fn unscoped(&self, kind: &str, name: &str) -> Option<&AnyObject> {
        self.get(kind, "default", name).filter(|object| !object.has_namespace())
    }

    pub fn get(&self, kind: &str, namespace: &str, name: &str) -> Option<&AnyObject> {
        let key = (kind.to_owned(), namespace.to_owned(), name.to_owned());
        let object = self.objects.get(&key);
        if kind == "Service" {
            self.used_services.locked().insert(key);
        }
        object
    }

    pub fn find<T: Kind>(&self, namespace: &str, name: &str) -> Option<&T> {
        self.get(T::NAME, namespace, name)?.typed()
    }

    /// Whether the objects come from an API server rather than from manifests. Only then does a
    /// missing object mean that it does not exist.
    pub(super) fn is_live(&self) -> bool {
        self.controller.is_some()
    }

    /// Whether the API server denies access to a kind that decides what is served, such as Gateway
    /// or IngressClass. A route may then wrongly appear not to be served.
    pub fn hides_entrances(&self) -> bool {
        let kinds = ["Ingress", "IngressClass", "Gateway", "GatewayClass", "ReferenceGrant"];
        kinds.iter().any(|kind| self.unreadable.contains(kind)) || self.hides_listener_sets()
    }

    /// Whether a Gateway may be missing ListenerSets, because ListenerSets or Namespaces cannot be
    /// read.
    pub fn hides_listener_sets(&self) -> bool {
        let lacks = |kind| self.unreadable.contains(kind);
        self.gateways().any(|it| match it.spec.allowed_listeners.namespaces.from {
            None | Some(FromNamespaces::None) => false,
            Some(FromNamespaces::Selector) if self.of_kind("ListenerSet").next().is_some() => {
                lacks("ListenerSet") || lacks("Namespace")
            }
            Some(_) => lacks("ListenerSet"),
        })
    }

    /// Whether a gateway belongs to this controller.
    pub fn has_gateway(&self, gateway: &Gateway) -> bool {
        let Some(controller) = &self.controller else { return true };
        self.class_of(gateway).is_some_and(|class| class.spec.controller_name == *controller)
    }

    pub fn class_of(&self, gateway: &Gateway) -> Option<&GatewayClass> {
        self.find("default", &gateway.spec.gateway_class_name)
    }

    /// The gateways of this controller.
    pub fn gateways(&self) -> impl Iterator<Item = &Gateway> {
        self.all().filter(|gateway| self.has_gateway(gateway))
    }
}

fn is_traefik_object(group: &str, kind: &str) -> bool {
    matches!(group, "traefik.io" | "traefik.containo.us") && TRAEFIK_KINDS.contains(&kind)
}
