//! Attaches a route to the listeners of the Gateways that this fleet serves.

use std::collections::BTreeSet;

use serde_json::json;

use super::api::gateway::{FromNamespaces, Listener};
use super::api::object::{Gateway, Route};
use super::api::route::ParentReference;
use super::cluster::Cluster;
use super::gateways::{Gateways, ParentGateway};
use super::hosts::{ServedHost, intersection};
use super::listener_settings;
use super::policies::Policies;
use super::route_rules::rule_names;
use super::selectors::selects_namespace;
use crate::choices::NodePort;
use crate::missing::Note;

const NO_LISTENER: &str = "no listener has this name or port, and is served for this kind of route";
const UNMAPPED: &str = "its listener is served only if --map-listener gives it a named port";

/// A condition of a status: whether it holds, with reason and message.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    pub holds: bool,
    pub reason: &'static str,
    pub message: String,
}

impl Condition {
    pub fn holds(reason: &'static str) -> Condition {
        Condition { holds: true, reason, message: String::new() }
    }

    pub fn fails(reason: &'static str, message: impl Into<String>) -> Condition {
        Condition { holds: false, reason, message: message.into() }
    }
}

/// A Gateway that a route refers to, and whether it accepts the route.
#[derive(Clone, Debug, PartialEq)]
pub struct Parent {
    pub reference: ParentReference,
    /// `NAMESPACE/NAME`.
    pub gateway: String,
    /// The names of the listeners that the route is attached to.
    pub listeners: Vec<String>,
    /// Where these listeners are served.
    pub ports: BTreeSet<NodePort>,
    pub accepted: Condition,
}

/// Everything outside a route that decides where and how it is served.
pub(super) struct Surroundings<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) gateways: Gateways,
    pub(super) policies: Policies<'a>,
}

/// Where a route is served.
#[derive(Debug, Default)]
pub(super) struct Attachment {
    /// The Gateways of the route that this fleet serves.
    pub(super) parents: Vec<Parent>,
    /// The Gateways that it does not serve, each with the route's reference to it.
    pub(super) unserved: Vec<(String, ParentReference)>,
    pub(super) hosts: Vec<ServedHost>,
    /// Why a listener or a parent does not serve the route.
    pub(super) notes: Vec<Note>,
    /// The ports of the listeners that serve it without `--map-listener`.
    ports: BTreeSet<u64>,
}

impl Attachment {
    pub(super) fn of(route: &Route, surroundings: &Surroundings<'_>) -> Attachment {
        let Surroundings { cluster, gateways, .. } = surroundings;
        let mut attachment = Attachment::default();
        for reference in &route.spec.parent_refs {
            match ParentGateway::of(reference, route, cluster) {
                Some(gateway) => attachment.add_gateway(&gateway, reference, route, surroundings),
                None if cluster.is_live() => {}
                None => attachment.add_other_parent(reference, route),
            }
        }
        if route.spec.parent_refs.is_empty() && !cluster.is_live() {
            let mut notes = Vec::new();
            // Beside a Gateway, a route that does not refer to it was not public.
            if !gateways.names.is_empty() {
                let what = "parentRefs: the route names no Gateway";
                notes.push(Note::closing(what, "add the Gateway to parentRefs"));
            }
            attachment
                .serve(common_hosts(route, None), &ServedHost { notes, ..ServedHost::default() });
        }
        if cluster.is_live() {
            attachment.note_excluded_port(&gateways.choices.listener_ports);
        }
        attachment
    }

    /// A published route stays so although the flag excludes its port, because the flag may only be
    /// incomplete. The operator has to learn that the route is public.
    fn note_excluded_port(&mut self, named: &[u16]) {
        let Some(port) = self.ports.first() else { return };
        if !named.is_empty() && !named.iter().any(|it| self.ports.contains(&u64::from(*it))) {
            self.notes.push(Note::fault(
                format!("it is still public, although --listener-port leaves out its port {port}"),
                "add that port to --listener-port; or, to withdraw the route, stop sync, delete \
                 its rules with `tradewind rule delete`, and start sync again",
            ));
        }
    }

    fn add_gateway(
        &mut self,
        gateway: &ParentGateway<'_>,
        reference: &ParentReference,
        route: &Route,
        surroundings: &Surroundings<'_>,
    ) {
        let Surroundings { cluster, gateways, policies } = surroundings;
        if !gateway.object.map_or(!cluster.is_live(), |object| cluster.has_gateway(object)) {
            return;
        }
        let name = gateway.full_name();
        let is_mapped = gateways.choices.maps_gateway(&name);
        let is_served = is_mapped || gateways.serves(&name);
        if !is_served {
            self.unserved.push((name.clone(), reference.clone()));
            if !gateways.needs_choice() {
                return;
            }
        }
        let mut parent = Parent {
            reference: reference.clone(),
            gateway: name,
            listeners: Vec::new(),
            ports: BTreeSet::new(),
            accepted: Condition::holds("Accepted"),
        };
        if gateway.object.is_some() {
            self.add_listeners(gateway, &mut parent, route, surroundings);
        } else if is_mapped {
            parent.accepted =
                Condition::fails("NoMatchingParent", "its Gateway is not in the input");
        } else {
            let section = reference.section_name.as_deref();
            let notes = listener_settings::policy_notes(gateway, section, policies);
            let is_tls = names_tls_listener(reference) && route.key.0 != "TLSRoute";
            self.serve(
                common_hosts(route, None),
                &ServedHost { is_tls, notes, ..ServedHost::default() },
            );
        }
        if is_served {
            self.parents.push(parent);
        }
    }

    fn add_listeners(
        &mut self,
        gateway: &ParentGateway<'_>,
        parent: &mut Parent,
        route: &Route,
        surroundings: &Surroundings<'_>,
    ) {
        let Surroundings { cluster, gateways, policies } = surroundings;
        let Some(object) = gateway.object else { return };
        let mut refusal = Condition::fails("NoMatchingParent", NO_LISTENER);
        for listener in
            object.spec.listeners.iter().filter(|it| is_referenced(it, &parent.reference))
        {
            let kinds = gateways.choices.route_kinds(object, listener);
            if !kinds.contains(&&*route.key.0) {
                if listener.route_kinds().contains(&&*route.key.0) {
                    refusal = Condition::fails("NoMatchingParent", UNMAPPED);
                }
                continue;
            }
            let mapping = gateways.choices.mapping(object, listener);
            if mapping.is_none() && !gateways.serves(&parent.gateway) && !gateways.needs_choice() {
                let message =
                    format!("its listener needs --gateway {} or --map-listener", parent.gateway);
                refusal = Condition::fails("NoMatchingParent", message);
                continue;
            }
            let port = mapping.cloned().flatten();
            let mut notes = Vec::new();
            let mut obstacle = port_obstacle(listener, object, surroundings);
            match allows(listener, gateway.namespace, route, cluster) {
                Some(true) => {}
                Some(false) => {
                    let message = "allowedRoutes leaves this route out";
                    refusal = Condition::fails("NotAllowedByListeners", message);
                    continue;
                }
                // A closed rule would let a namespace that is not selected block the hosts of
                // others.
                None if cluster.is_live() => obstacle = Some(unknown_labels(route, cluster)),
                None => notes.push(unknown_labels(route, cluster)),
            }
            let mut hosts = common_hosts(route, listener.host().as_deref());
            if hosts.is_empty() {
                let message = "no host of the route is one of the listener's";
                refusal = Condition::fails("NoMatchingListenerHostname", message);
                continue;
            }
            if let Some(note) = obstacle {
                let rules = rule_names(route);
                hosts.retain(|host| {
                    cluster.published.has_host(&rules, host.as_ref(), port.as_deref())
                });
                if hosts.is_empty() {
                    let message = format!("{}; {}", note.what, note.instead);
                    refusal = Condition::fails("NotAllowedByListeners", message);
                    self.notes.push(note);
                    continue;
                }
            }
            let name = listener.name.as_deref();
            notes.extend(listener_settings::notes(object, listener));
            notes.extend(listener_settings::policy_notes(gateway, name, policies));
            let check = listener_settings::client_check(object, listener, cluster);
            let client_check = check.map_err(|note| notes.push(note)).ok().flatten();
            let is_tls = listener.terminates_tls();
            parent.ports.insert(port.clone());
            self.serve(hosts, &ServedHost { port, host: None, is_tls, client_check, notes });
            if mapping.is_none() {
                self.ports.extend(listener.port);
            }
            parent.listeners.push(name.unwrap_or_default().to_owned());
        }
        if parent.listeners.is_empty() {
            parent.accepted = refusal;
        }
    }

    /// Adds a parent in a manifest that is no Gateway.
    fn add_other_parent(&mut self, reference: &ParentReference, route: &Route) {
        let kind = reference.kind.as_deref().unwrap_or("Gateway of another group");
        if kind == "Service" {
            let what = "parentRefs: a route for a Service applies inside a mesh, and is left out";
            return self.notes.push(Note::advice(what, "keep it in the mesh"));
        }
        let what = format!("parentRefs: a {kind} is not read, and may be private");
        let note = Note::closing(what, "attach the route to a Gateway");
        self.serve(
            common_hosts(route, None),
            &ServedHost { notes: vec![note], ..ServedHost::default() },
        );
    }

    fn serve(&mut self, hosts: Vec<Option<String>>, settings: &ServedHost) {
        self.hosts.extend(hosts.into_iter().map(|host| ServedHost { host, ..settings.clone() }));
    }
}

/// Why a listener takes no new routes: they would be served at the public ports of the nodes.
fn port_obstacle(
    listener: &Listener,
    gateway: &Gateway,
    surroundings: &Surroundings<'_>,
) -> Option<Note> {
    let Surroundings { cluster, gateways, .. } = surroundings;
    (!gateways.serves_port(listener, gateway, cluster)).then(|| {
        let what =
            format!("this fleet does not serve the listener at port {}", json!(listener.port));
        Note::new(
            what,
            "name each port whose routes are public with --listener-port, or use --map-listener",
        )
    })
}

/// The `hostnames` of a route.
pub(super) fn hostnames(route: &Route) -> Vec<String> {
    route.spec.hostnames.iter().map(|name| name.to_ascii_lowercase()).collect()
}

/// The hosts that a route has in common with a listener's host; `None` stands for all hosts.
fn common_hosts(route: &Route, listener: Option<&str>) -> Vec<Option<String>> {
    let hostnames = hostnames(route);
    match listener {
        _ if hostnames.is_empty() => vec![listener.map(str::to_owned)],
        None => hostnames.into_iter().map(Some).collect(),
        Some(own) => hostnames.iter().filter_map(|one| intersection(one, own)).map(Some).collect(),
    }
}

fn is_referenced(listener: &Listener, reference: &ParentReference) -> bool {
    (reference.section_name.is_none() || reference.section_name == listener.name)
        && (reference.port.is_none() || reference.port == listener.port)
}

/// Whether a reference to a Gateway that is not in the input names an HTTPS listener by convention.
fn names_tls_listener(reference: &ParentReference) -> bool {
    let section = reference.section_name.as_deref().unwrap_or_default();
    reference.port == Some(443)
        || section.split('-').any(|word| matches!(word, "https" | "websecure"))
}

/// Whether a listener accepts routes of this namespace and kind. None if the labels of the
/// namespace would decide, and are not known.
fn allows(listener: &Listener, namespace: &str, route: &Route, cluster: &Cluster) -> Option<bool> {
    let allowed = &listener.allowed_routes;
    if !allowed.kinds.is_empty() && !allowed.kinds.iter().any(|it| it.kind == route.key.0) {
        return Some(false);
    }
    match (allowed.namespaces.from, &allowed.namespaces.selector) {
        (Some(FromNamespaces::All), _) => Some(true),
        (Some(FromNamespaces::Same) | None, _) => Some(namespace == route.namespace()),
        (_, Some(selector)) => selects_namespace(selector, route.namespace(), cluster),
        (_, None) => Some(false),
    }
}

fn unknown_labels(route: &Route, cluster: &Cluster) -> Note {
    let namespace = route.namespace();
    let what = format!(
        "a listener selects namespaces by their labels, and those of {namespace} are not known"
    );
    if cluster.is_live() {
        let instead =
            "allow sync to list and watch namespaces: docs/guides/kubernetes.md#permissions";
        return Note::new(what, instead);
    }
    Note::closing(what, "import the Namespace too")
}
