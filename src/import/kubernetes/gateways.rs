//! Which Gateways this fleet serves.
//!
//! A second Gateway is often a private one. Invariant: if there are several Gateways, only those
//! that the user has named are served at the ordinary ports.

use std::collections::{BTreeMap, BTreeSet};

use super::api::gateway::Listener;
use super::api::object::{Gateway, ListenerSet, Route};
use super::api::route::ParentReference;
use super::cluster::{Cluster, GATEWAY_GROUP};
use super::listener_sets::{Listeners, gateway_of};
use super::route_rules::rule_names;
use crate::choices::gateway_verdict::GatewayPlace;
use crate::choices::{Choices, Entrance, MissingChoice, NodePort};
use crate::missing::Note;
use crate::translation::Translation;

/// The Gateways of a cluster, and the user's choice among them.
pub struct Gateways {
    /// The `NAMESPACE/NAME` of each Gateway that has a supported listener, or that manifests only
    /// refer to.
    pub names: BTreeSet<String>,
    pub choices: Choices,
}

/// The Gateway that an entry of `parentRefs` names.
pub(super) struct ParentGateway<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    /// The Gateway itself, which manifests often leave out.
    pub(super) object: Option<&'a Gateway>,
    /// The ListenerSet, if the entry names a ListenerSet of the Gateway.
    pub(super) set: Option<&'a ListenerSet>,
}

impl Gateways {
    pub fn of(cluster: &Cluster, choices: &Choices) -> Gateways {
        let supported =
            cluster.gateways().filter(|it| it.spec.listeners.iter().any(|it| it.is_supported()));
        let mut names: BTreeSet<String> = supported.map(|it| it.full_name()).collect();

        if !cluster.is_live() {
            for route in cluster.routes() {
                let references = route.spec.parent_refs.iter();
                let parents = references.filter_map(|one| ParentGateway::of(one, route, cluster));
                names.extend(parents.filter(|one| one.object.is_none()).map(|one| one.full_name()));
            }
        }

        Gateways { names, choices: choices.clone() }
    }

    /// Adds Gateways to `names` until each route with published rules has one of its Gateways in
    /// it, adding as few as possible. Only the oldest Gateway of each route is added, because the
    /// others may be private.
    pub fn published(cluster: &Cluster, mut names: BTreeSet<String>) -> BTreeSet<String> {
        // Consider only the Gateways that were recorded as shared, if there is a record. A
        // published route may have moved to a new, private Gateway while no `sync` was running.
        let recorded = cluster.published.input.shared_gateways.as_ref();
        let is_candidate = |gateway: &&Gateway| {
            cluster.has_gateway(gateway)
                && recorded.is_none_or(|shared| shared.contains_key(&gateway.full_name()))
        };

        let mut parents_of_routes: Vec<Vec<&Gateway>> = Vec::new();
        for route in cluster.routes().filter(|route| cluster.published.has_any(&rule_names(route)))
        {
            let references = route.spec.parent_refs.iter();
            let parents = references.filter_map(|it| ParentGateway::of(it, route, cluster)?.object);
            parents_of_routes.push(parents.filter(is_candidate).collect());
        }

        parents_of_routes.sort_by_key(Vec::len);
        for parents in parents_of_routes {
            if !parents.iter().any(|parent| names.contains(&parent.full_name())) {
                let oldest = parents.iter().min_by_key(|it| &it.metadata.creation_timestamp);
                names.extend(oldest.map(|gateway| gateway.full_name()));
            }
        }
        names
    }

    /// Returns the UID of each Gateway at the shared address, for `StoredInput::shared_gateways`.
    pub(super) fn at_shared_address(&self, cluster: &Cluster) -> BTreeMap<String, String> {
        let mapped = self.choices.mapped_listeners.iter().filter(|(_, port)| port.is_none());
        let mapped: BTreeSet<&String> = mapped.map(|((name, _), _)| name).collect();

        let mut uids = BTreeMap::new();
        for gateway in cluster.gateways() {
            let name = gateway.full_name();
            let is_shared = match self.choices.verdict(&name).place {
                GatewayPlace::ByFlags => self.serves(&name) || mapped.contains(&name),
                GatewayPlace::Own => false,
                GatewayPlace::OwnAndShared => true,
            };
            if is_shared {
                uids.insert(name, gateway.uid().to_owned());
            }
        }
        uids
    }

    /// Whether this fleet serves the Gateway with this `NAMESPACE/NAME`.
    pub fn serves(&self, gateway: &str) -> bool {
        if self.is_undecided() {
            return !self.needs_choice();
        }
        self.choices.gateways.iter().any(|chosen| is_named(gateway, chosen))
    }

    /// Whether this fleet serves the listener's port, so that the listener accepts new routes.
    ///
    /// The served ports are those of `--listener-port`, or else 80 and 443. A Gateway that has none
    /// of them is assumed to be behind a port mapping, such as 80 to 8000, unless `--map-listener`
    /// names it.
    pub fn serves_port(&self, listener: &Listener, gateway: &Gateway, cluster: &Cluster) -> bool {
        let named = &self.choices.listener_ports;
        let is_chosen = |listener: &Listener| {
            if named.is_empty() { listener.has_default_port() } else { listener.has_port(named) }
        };

        if self.choices.maps_gateway(&gateway.full_name()) {
            // A Gateway whose port 80 or 443 is mapped to a named port is private. A listener that
            // is added to it later must not become public by default.
            let is_private = self.choices.mapped_listeners.iter().any(|((name, number), port)| {
                *name == gateway.full_name() && matches!(number, 80 | 443) && port.is_some()
            });
            return self.choices.mapping(gateway, listener).is_some()
                || is_chosen(listener) && !is_private;
        }

        let may_be_mapped = !cluster.is_live()
            || named.is_empty() && !self.choices.mixed_gateways.contains(&gateway.full_name());
        is_chosen(listener)
            || may_be_mapped && !gateway.spec.listeners.iter().any(|it| is_chosen(it))
    }

    pub(super) fn needs_choice(&self) -> bool {
        self.is_undecided() && self.names.len() > 1
    }

    /// Whether neither the user nor `sync` has chosen Gateways yet.
    fn is_undecided(&self) -> bool {
        self.choices.gateways.is_empty() && !self.choices.are_final
    }

    /// The note that closes every route until the user has chosen Gateways with `--gateway`.
    pub(super) fn choice_note(&self) -> Note {
        let missing = self.missing_choice();
        Note::closing(missing.to_string(), missing.next_step())
    }

    /// Reports a missing choice of Gateways. Otherwise reports each Gateway that is not served,
    /// with the routes that are left out as a result.
    pub(super) fn report(&self, skipped: &BTreeMap<String, Vec<String>>, all: &mut Translation) {
        if self.needs_choice() {
            all.missing_choices.insert(self.missing_choice());
            return;
        }

        for name in
            self.names.iter().filter(|it| !self.serves(it) && !self.choices.maps_gateway(it))
        {
            let routes = skipped.get(name).map_or_else(String::new, |routes| {
                format!(", so these routes are skipped: {}", routes.join(", "))
            });
            let what = format!("this fleet does not serve the Gateway{routes}");
            let instead = format!("to serve the Gateway, pass --gateway {name}");
            all.note(&format!("Gateway {name}"), Note::advice(what, instead));
        }

        for chosen in &self.choices.gateways {
            if !self.names.iter().any(|name| is_named(name, chosen)) {
                let note = Note::fault("Gateway not found", "correct the name");
                all.note(&format!("--gateway {chosen}"), note);
            }
        }
    }

    /// Reports the values of `--map-listener` that name no listener.
    pub(super) fn report_unknown_listeners(&self, cluster: &Cluster, all: &mut Translation) {
        let listeners = Listeners::of(cluster);
        let mapped = self.choices.mapped_listeners.keys();
        for (name, port) in mapped.filter(|(name, _)| !self.choices.verdict(name).has_own_address())
        {
            let mut at_port = listeners.all().filter(|it| it.spec.has_port(&[*port]));
            let what = match cluster.gateways().find(|it| it.full_name() == *name) {
                Some(gateway) if at_port.any(|it| it.gateway.key == gateway.key) => continue,
                Some(_) => "the Gateway has no listener on this port",
                None => "Gateway not found",
            };

            let note = Note::fault(what, "correct the flag, or add a Gateway with this listener");
            all.note(&format!("--map-listener {name}:{port}"), note);
        }
    }

    fn missing_choice(&self) -> MissingChoice {
        MissingChoice { kind: Entrance::Gateway, names: self.names.clone() }
    }
}

impl Choices {
    /// Returns the node port that `--map-listener` or the Gateway's own Service assigns to a
    /// listener.
    pub fn mapping(&self, gateway: &Gateway, listener: &Listener) -> Option<&NodePort> {
        self.mapped_listeners.get(&(gateway.full_name(), u16::try_from(listener.port?).ok()?))
    }

    /// The kinds of routes that a listener accepts. The list is empty if rules cannot serve the
    /// listener.
    pub fn route_kinds(&self, gateway: &Gateway, listener: &Listener) -> &'static [&'static str] {
        match self.mapping(gateway, listener) {
            None if self.verdict(&gateway.full_name()).has_own_address() => listener.route_kinds(),
            None if !listener.is_supported() => &[],
            Some(None) if listener.route_kinds() == ["TCPRoute"] => &[],
            _ => listener.route_kinds(),
        }
    }
}

impl<'a> ParentGateway<'a> {
    /// Resolves an entry of `parentRefs`. Returns `None` if the parent is of another kind, such as
    /// a Service of a mesh.
    pub(super) fn of(
        reference: &'a ParentReference,
        route: &'a Route,
        cluster: &'a Cluster,
    ) -> Option<ParentGateway<'a>> {
        let ParentReference { group, kind, namespace, name, .. } = reference;
        if group.as_ref().is_some_and(|it| it != GATEWAY_GROUP)
            || !matches!(kind.as_deref(), None | Some("Gateway" | "ListenerSet"))
        {
            return None;
        }

        let namespace = namespace.as_deref().unwrap_or(route.namespace());
        if kind.as_deref() == Some("ListenerSet") {
            let set = cluster.find(namespace, name);
            let gateway = gateway_of(set?, cluster)?;
            let namespace = gateway.namespace();
            let name = gateway.name();
            return Some(ParentGateway { namespace, name, object: Some(gateway), set });
        }

        // Fall back to a Gateway without a namespace, whose manifest can be applied to any.
        let object =
            cluster.find(namespace, name).or_else(|| cluster.unscoped("Gateway", name)?.typed());
        Some(ParentGateway { namespace, name, object, set: None })
    }

    pub(super) fn full_name(&self) -> String {
        self.object.map_or_else(|| format!("{}/{}", self.namespace, self.name), |it| it.full_name())
    }
}

/// Whether a value of `--gateway` names the Gateway with this `NAMESPACE/NAME`.
pub fn is_named(gateway: &str, chosen: &str) -> bool {
    gateway == chosen || gateway.split_once('/').is_some_and(|(_, name)| name == chosen)
}
