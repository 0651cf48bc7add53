//! Which Gateways this fleet serves.
//!
//! A second Gateway is often a private one. Invariant: of several Gateways, only those that the
//! user has named are served.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::objects::{Cluster, GATEWAY_GROUP, Object, list};
use super::route_rules::rule_names;
use crate::choices::{Choices, Entrance, MissingChoice};
use crate::missing::Note;
use crate::translation::Translation;

/// The Gateways of a cluster, and the user's choice among them.
pub struct Gateways {
    /// All Gateways for HTTP, as `NAMESPACE/NAME`.
    pub names: BTreeSet<String>,
    pub choices: Choices,
}

/// The Gateway that an entry of `parentRefs` names.
pub(super) struct ParentGateway<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    /// Manifests often leave the Gateway out.
    pub(super) object: Option<&'a Object>,
}

impl Gateways {
    pub fn of(cluster: &Cluster, choices: &Choices) -> Gateways {
        let for_http = cluster.of_kind("Gateway").filter(|gateway| {
            let mut listeners = list(&gateway.spec()["listeners"]).iter();
            cluster.has_gateway(gateway) && listeners.any(is_for_http)
        });
        let mut names: BTreeSet<String> = for_http.map(Object::full_name).collect();
        if !cluster.is_live() {
            for route in cluster.routes() {
                let references = list(&route.spec()["parentRefs"]).iter();
                let parents = references.filter_map(|one| ParentGateway::of(one, route, cluster));
                names.extend(parents.filter(|one| one.object.is_none()).map(|one| one.full_name()));
            }
        }
        Gateways { names, choices: choices.clone() }
    }

    /// The fewest Gateways that explain the published routes. Of a route's several Gateways, the
    /// others may be private, so only the oldest is taken.
    pub fn published(cluster: &Cluster) -> BTreeSet<String> {
        let mut parents_of_routes: Vec<Vec<&Object>> = Vec::new();
        for route in cluster.routes().filter(|route| cluster.published.has_any(&rule_names(route)))
        {
            let references = list(&route.spec()["parentRefs"]).iter();
            let parents = references.filter_map(|it| ParentGateway::of(it, route, cluster)?.object);
            parents_of_routes.push(parents.filter(|it| cluster.has_gateway(it)).collect());
        }
        parents_of_routes.sort_by_key(Vec::len);
        let mut names = BTreeSet::new();
        for parents in parents_of_routes {
            if !parents.iter().any(|parent| names.contains(&parent.full_name())) {
                let oldest = parents
                    .iter()
                    .min_by_key(|it| it.body["metadata"]["creationTimestamp"].as_str());
                names.extend(oldest.map(|gateway| gateway.full_name()));
            }
        }
        names
    }

    /// Whether this fleet serves the Gateway with this `NAMESPACE/NAME`.
    pub fn serves(&self, gateway: &str) -> bool {
        if self.is_open() {
            return !self.needs_choice();
        }
        self.choices.gateways.iter().any(|chosen| is_named(gateway, chosen))
    }

    /// Whether a listener of a Gateway takes new routes, which are served at the public ports of
    /// the nodes. A Gateway that has only other ports is taken to be behind a port mapping.
    pub fn serves_port(&self, listener: &Value, gateway: &Object, cluster: &Cluster) -> bool {
        let named = &self.choices.listener_ports;
        let is_chosen = |listener: &Value| {
            if named.is_empty() { has_default_port(listener) } else { has_port(listener, named) }
        };
        let may_be_mapped = !cluster.is_live()
            || named.is_empty() && !self.choices.mixed_gateways.contains(&gateway.full_name());
        is_chosen(listener)
            || may_be_mapped && !list(&gateway.spec()["listeners"]).iter().any(is_chosen)
    }

    pub(super) fn needs_choice(&self) -> bool {
        self.is_open() && self.names.len() > 1
    }

    /// Whether nobody has chosen.
    fn is_open(&self) -> bool {
        self.choices.gateways.is_empty() && !self.choices.are_final
    }

    /// The note that closes every route until the user has chosen.
    pub(super) fn choice_note(&self) -> Note {
        let missing = self.missing_choice();
        Note::closing(missing.to_string(), missing.next_step())
    }

    /// Reports a missing choice, or the Gateways that are not served with the routes that are left
    /// out.
    pub(super) fn report(&self, left_out: &BTreeMap<String, Vec<String>>, all: &mut Translation) {
        if self.needs_choice() {
            all.missing_choices.insert(self.missing_choice());
            return;
        }
        for name in self.names.iter().filter(|name| !self.serves(name)) {
            let routes = left_out.get(name).map_or_else(String::new, |routes| {
                format!(", so these routes are left out: {}", routes.join(", "))
            });
            let what = format!("this fleet does not serve it{routes}");
            let instead = format!("if it should, add --gateway {name}");
            all.note(&format!("Gateway {name}"), Note::advice(what, instead));
        }
        for chosen in &self.choices.gateways {
            if !self.names.iter().any(|name| is_named(name, chosen)) {
                let note = Note::fault("there is no such Gateway", "correct the name");
                all.note(&format!("--gateway {chosen}"), note);
            }
        }
    }

    fn missing_choice(&self) -> MissingChoice {
        MissingChoice { kind: Entrance::Gateway, names: self.names.clone() }
    }
}

impl<'a> ParentGateway<'a> {
    /// None if the parent is of another kind, such as a Service of a mesh.
    pub(super) fn of(
        reference: &'a Value,
        route: &'a Object,
        cluster: &'a Cluster,
    ) -> Option<ParentGateway<'a>> {
        let group = reference["group"].as_str().unwrap_or(GATEWAY_GROUP);
        if group != GATEWAY_GROUP || reference["kind"].as_str().unwrap_or("Gateway") != "Gateway" {
            return None;
        }
        let namespace = reference["namespace"].as_str().unwrap_or(route.namespace());
        let name = reference["name"].as_str().unwrap_or_default();
        // A manifest without a namespace can be applied to any namespace.
        let object =
            cluster.get("Gateway", namespace, name).or_else(|| cluster.unscoped("Gateway", name));
        Some(ParentGateway { namespace, name, object })
    }

    pub(super) fn full_name(&self) -> String {
        self.object.map_or_else(|| format!("{}/{}", self.namespace, self.name), Object::full_name)
    }
}

/// Whether a listener accepts HTTPRoutes and GRPCRoutes.
pub fn is_for_http(listener: &Value) -> bool {
    matches!(listener["protocol"].as_str(), None | Some("HTTP" | "HTTPS"))
}

/// Whether a listener has a port that is served without `--listener-port`.
pub fn has_default_port(listener: &Value) -> bool {
    has_port(listener, &[80, 443])
}

fn has_port(listener: &Value, ports: &[u16]) -> bool {
    listener["port"].is_null() || ports.iter().any(|port| listener["port"] == *port)
}

/// Whether a value of `--gateway` names the Gateway with this `NAMESPACE/NAME`.
pub fn is_named(gateway: &str, chosen: &str) -> bool {
    gateway == chosen || gateway.split_once('/').is_some_and(|(_, name)| name == chosen)
}
