//! Attaches a route to the listeners of the Gateways that this fleet serves.

use std::collections::BTreeSet;

use serde_json::json;

use super::api::gateway::{Listener, RouteKind};
use super::api::object::{Key, Object, Route};
use super::api::route::ParentReference;
use super::cluster::{Cluster, GATEWAY_GROUP};
use super::gateways::{Gateways, ParentGateway};
use super::hosts::{ServedHost, intersection, narrower};
use super::listener_sets::{GatewayListener, Listeners};
use super::listener_settings;
use super::policies::Policies;
use super::route_rules::rule_names;
use super::selectors::admits;
use crate::choices::NodePort;
use crate::choices::gateway_verdict::{GatewayObstacle, GatewayPlace};
use crate::condition::RouteCondition;
use crate::missing::Note;

const UNMAPPED: &str = "the route's listener must be mapped to a named port with --map-listener";

/// A Gateway that a route refers to, and whether it accepts the route.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteParent {
    pub reference: ParentReference,
    /// The Gateway as `NAMESPACE/NAME`.
    pub gateway: String,
    /// The listeners that the route is attached to, each as the key of its Gateway or ListenerSet
    /// and its own name.
    pub listeners: Vec<(Key, String)>,
    /// The node ports at which the attached listeners are served.
    pub ports: BTreeSet<NodePort>,
    pub accepted: RouteCondition,
}

/// Everything outside a route that decides where and how it is served.
pub(super) struct RouteContext<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) gateways: Gateways,
    pub(super) listeners: Listeners<'a>,
    pub(super) policies: Policies<'a>,
}

/// Where a route is served.
#[derive(Debug, Default)]
pub(super) struct Attachment {
    /// The Gateways of the route that this fleet serves.
    pub(super) parents: Vec<RouteParent>,
    /// The Gateways that another fleet may serve, each with the route's reference to it.
    pub(super) unserved: Vec<(String, ParentReference)>,
    pub(super) hosts: Vec<ServedHost>,
    /// Why a listener or a parent does not serve the route.
    pub(super) notes: Vec<Note>,
    /// The ports of the listeners that serve the route without `--map-listener`.
    ports: BTreeSet<u64>,
    /// The hosts that the route loses at some listener, because a more specific listener receives
    /// their requests.
    pub(super) isolated: BTreeSet<String>,
}

/// A route at one of the listeners that it refers to.
struct AtListener<'a> {
    route: &'a Route,
    parent: &'a ParentGateway<'a>,
    listener: GatewayListener<'a>,
    surroundings: &'a RouteContext<'a>,
}

impl Attachment {
    pub(super) fn of(route: &Route, surroundings: &RouteContext<'_>) -> Attachment {
        let RouteContext { cluster, gateways, .. } = surroundings;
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
            // Close the route if the input has Gateways. It is attached to none of them, so it was
            // not public before.
            if !gateways.names.is_empty() {
                let what = "parentRefs: the route does not reference a Gateway";
                notes.push(Note::closing(what, "add the Gateway to parentRefs"));
            }
            attachment
                .serve(common_hosts(route, None), &ServedHost { notes, ..ServedHost::default() });
        }

        if cluster.is_live() {
            attachment.note_excluded_port(&gateways.choices.listener_ports);
        }
        attachment.note_isolated_hosts();
        attachment
    }

    fn note_isolated_hosts(&mut self) {
        let is_lost = |host: &&String| self.hosts.iter().all(|it| it.host.as_ref() != Some(host));
        self.notes.extend(self.isolated.iter().filter(is_lost).map(|host| {
            Note::fault(
                format!("hostname {host}: a more specific listener takes precedence for this host"),
                "attach the route to that listener, or remove the host",
            )
        }));
    }

    /// Warns that a route is still public although `--listener-port` excludes its port. The route
    /// is not withdrawn, because the flag may merely be incomplete.
    fn note_excluded_port(&mut self, named: &[u16]) {
        let Some(port) = self.ports.first() else { return };
        if !named.is_empty() && !named.iter().any(|it| self.ports.contains(&u64::from(*it))) {
            self.notes.push(Note::fault(
                format!(
                    "the route is still public, although its port {port} is not listed in \
                     --listener-port"
                ),
                "add the port to --listener-port; to withdraw the route instead, run `tradewind \
                 rule delete` on its rules while sync is stopped",
            ));
        }
    }

    fn add_gateway(
        &mut self,
        gateway: &ParentGateway<'_>,
        reference: &ParentReference,
        route: &Route,
        surroundings: &RouteContext<'_>,
    ) {
        let RouteContext { cluster, gateways, policies, .. } = surroundings;

        // Ignore the Gateways of other controllers, and those that a live cluster does not have.
        if !gateway.object.map_or(!cluster.is_live(), |object| cluster.has_gateway(object)) {
            return;
        }

        // Decide whether this fleet serves the Gateway, and reports the route's status for it.
        let name = gateway.full_name();
        let is_mapped = gateways.choices.maps_gateway(&name);
        let is_served = is_mapped || gateways.serves(&name);
        let has_status = is_served && !gateways.choices.verdict(&name).is_of_other_class();
        if !has_status {
            self.unserved.push((name.clone(), reference.clone()));
        }
        if !is_served && !gateways.needs_choice() {
            return;
        }

        let mut parent = RouteParent {
            reference: reference.clone(),
            gateway: name,
            listeners: Vec::new(),
            ports: BTreeSet::new(),
            accepted: RouteCondition::holds("Accepted"),
        };

        // Attach the route to the listeners. If manifests lack the Gateway, guess its listener.
        if let Some(owner) = gateway.set.map(|it| &**it).or(gateway.object.map(|it| &**it)) {
            self.add_listeners(gateway, owner, &mut parent, route, surroundings);
        } else if is_mapped {
            parent.accepted = RouteCondition::fails(
                "NoMatchingParent",
                "the route's Gateway was not found in the input",
            );
        } else {
            let section = reference.section_name.as_deref();
            let notes = listener_settings::policy_notes(gateway, section, policies);
            let is_tls = names_tls_listener(reference) && route.key.0 != "TLSRoute";
            self.serve(
                common_hosts(route, None),
                &ServedHost { is_tls, notes, ..ServedHost::default() },
            );
        }

        if has_status {
            self.parents.push(parent);
        }
    }

    fn add_listeners(
        &mut self,
        gateway: &ParentGateway<'_>,
        owner: &Object,
        parent: &mut RouteParent,
        route: &Route,
        surroundings: &RouteContext<'_>,
    ) {
        // Select the listeners that the route refers to, and that take its kind.
        let mut referenced = surroundings.listeners.of_owner(owner).to_vec();
        referenced.retain(|it| it.conflict.is_none() && is_referenced(it.spec, &parent.reference));
        let mut refusal = if referenced.is_empty() {
            RouteCondition::fails(
                "NoMatchingParent",
                "no accepted listener matches this name or port",
            )
        } else {
            RouteCondition::fails(
                "NotAllowedByListeners",
                "no matching listener allows this route kind",
            )
        };
        referenced.retain(|it| it.spec.route_kinds().contains(&&*route.key.0));

        // Attach the route to each of them. A listener whose port is not served only keeps a route
        // that is already published.
        let mut only_kept = Vec::new();
        for listener in referenced {
            let name = listener.spec.name.clone().unwrap_or_default();
            let at = AtListener { route, parent: gateway, listener, surroundings };
            match self.add_listener(&at, &mut parent.ports) {
                Ok(()) if at.is_held_back() => only_kept.push((owner.key.clone(), name)),
                Ok(()) => parent.listeners.push((owner.key.clone(), name)),
                Err(condition) => refusal = condition,
            }
        }

        // List the listeners that only keep the route if there is no other, or else refuse it.
        if parent.listeners.is_empty() {
            parent.listeners = only_kept;
        }
        if parent.listeners.is_empty() {
            parent.accepted = refusal;
        }
    }

    /// Attaches the route to one listener, and adds the listener's node port to `ports`. The error
    /// is the route's `Accepted` condition.
    fn add_listener(
        &mut self,
        at: &AtListener<'_>,
        ports: &mut BTreeSet<NodePort>,
    ) -> Result<(), RouteCondition> {
        let AtListener { route, listener, surroundings, .. } = *at;
        let RouteContext { cluster, gateways, listeners, .. } = surroundings;
        let port = at.port()?;
        let mut settings = at.settings();

        // Check that the listener admits the route, and record a note if that cannot be determined.
        let mut doubt = at.is_held_back().then(|| held_back(listener.spec));
        match at.allows_route() {
            Some(true) => {}
            Some(false) => {
                let message = "the route is not permitted by the listener's allowedRoutes";
                return Err(RouteCondition::fails("NotAllowedByListeners", message));
            }
            // In a live cluster, withhold the route rather than close it. With a closed rule, a
            // namespace that is not selected could block the hosts of others.
            None if cluster.is_live() => doubt = Some(unknown_labels(route, cluster)),
            None => settings.notes.push(unknown_labels(route, cluster)),
        }

        // Find the hosts of the route that this listener receives.
        let mut hosts = common_hosts(route, listener.spec.host().as_deref());
        if hosts.is_empty() {
            let message = "none of the route's hostnames match the listener's hostname";
            return Err(RouteCondition::fails("NoMatchingListenerHostname", message));
        }

        let is_taken = |host: &mut Option<String>| {
            host.as_ref().is_some_and(|host| listeners.is_taken(host, listener))
        };
        self.isolated.extend(hosts.extract_if(.., is_taken).flatten());

        // Keep what was published at the shared address before the Gateway got its own.
        let verdict = gateways.choices.verdict(&listener.gateway.full_name());
        if verdict.place == GatewayPlace::OwnAndShared && listener.spec.is_supported() {
            self.hosts.extend(at.kept(hosts.clone(), &settings));
        }
        let Some(port) = port else { return Ok(()) };
        settings.port.clone_from(&port);

        // If admission is uncertain, serve only the hosts that are already published.
        if let Some(note) = doubt {
            hosts.retain(|host| at.is_published(host.as_ref(), &port));
            if hosts.is_empty() {
                return Err(self.refuse(note));
            }
        }

        // Add the hosts. A Gateway with an obstacle keeps its published hosts, but gets no new one.
        match &verdict.obstacle {
            // Unknown parameters are exempt. They close every route, so a new one exposes nothing.
            Some(obstacle) if !listener_settings::has_unknown_parameters(listener.gateway) => {
                let kept = at.kept(hosts, &settings);
                if kept.is_empty() {
                    return Err(self.refuse_new_route(listener.gateway, obstacle));
                }
                self.hosts.extend(kept);
            }
            _ => self.hosts.extend(hosts.into_iter().map(|host| at.served(host, &settings))),
        }

        if gateways.choices.mapping(listener.gateway, listener.spec).is_none() {
            self.ports.extend(listener.spec.port);
        }
        ports.insert(port);
        Ok(())
    }

    fn refuse_new_route(&mut self, gateway: &Object, obstacle: &GatewayObstacle) -> RouteCondition {
        let condition = obstacle.condition();
        let message =
            format!("{} is not accepting new routes: {}", gateway.source(), condition.message);
        if *obstacle == GatewayObstacle::OutdatedService {
            // The Service is usually updated within moments, so no warning is recorded.
            return RouteCondition { message, ..condition };
        }
        self.refuse(Note::new(message, obstacle.next_step()))
    }

    /// Records why a listener does not serve the route, and returns the route's condition `Accepted`.
    fn refuse(&mut self, note: Note) -> RouteCondition {
        let message = format!("{}; {}", note.what, note.instead);
        self.notes.push(note);
        RouteCondition::fails("NotAllowedByListeners", message)
    }

    /// Handles a parent that is not a Gateway. This applies only to manifests.
    fn add_other_parent(&mut self, reference: &ParentReference, route: &Route) {
        let kind = reference.kind.as_deref().unwrap_or("Gateway from another API group");
        if kind == "Service" {
            let what = "parentRefs: skipped the route because Service parents only apply inside a \
                        service mesh";
            return self.notes.push(Note::advice(what, "let the service mesh handle this route"));
        }

        let what = format!("parentRefs: a {kind} is not supported as a parent and may be private");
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

impl AtListener<'_> {
    /// Returns the node port that serves the listener, or `None` while the listener waits for a
    /// port to be assigned.
    fn port(&self) -> Result<Option<NodePort>, RouteCondition> {
        let GatewayListener { gateway, spec, .. } = self.listener;
        let gateways = &self.surroundings.gateways;
        let name = gateway.full_name();
        if gateways.choices.route_kinds(gateway, spec).is_empty() {
            return Err(RouteCondition::fails("NoMatchingParent", UNMAPPED));
        }

        match gateways.choices.mapping(gateway, spec) {
            Some(port) => Ok(Some(port.clone())),
            None if gateways.choices.verdict(&name).has_own_address() => Ok(None),
            None if gateways.serves(&name) || gateways.needs_choice() => Ok(Some(None)),
            None => {
                let message = format!(
                    "the route's listener is not served; pass --gateway {name} or --map-listener"
                );
                Err(RouteCondition::fails("NoMatchingParent", message))
            }
        }
    }

    fn is_held_back(&self) -> bool {
        let RouteContext { cluster, gateways, .. } = self.surroundings;
        !gateways.serves_port(self.listener.spec, self.listener.gateway, cluster)
    }

    /// Whether the listener's `allowedRoutes` admits the route. Returns `None` if this depends on
    /// namespace labels that are not known.
    fn allows_route(&self) -> Option<bool> {
        let allowed = &self.listener.spec.allowed_routes;
        let names_kind = |it: &RouteKind| {
            it.kind == self.route.key.0 && it.group.as_ref().is_none_or(|it| it == GATEWAY_GROUP)
        };
        if !allowed.kinds.is_empty() && !allowed.kinds.iter().any(names_kind) {
            return Some(false);
        }

        let own = self.parent.set.map_or(self.parent.namespace, |set| set.namespace());
        admits(&allowed.namespaces, own, self.route.namespace(), self.surroundings.cluster)
    }

    /// Returns the settings that all hosts of the listener share, with the host and the node port
    /// left unset.
    fn settings(&self) -> ServedHost {
        let GatewayListener { gateway, spec, .. } = self.listener;
        let RouteContext { cluster, gateways, policies, .. } = self.surroundings;
        let mut notes = listener_settings::notes(gateway, spec);
        notes.extend(listener_settings::class_notes(gateway, cluster));
        notes.extend(listener_settings::policy_notes(self.parent, spec.name.as_deref(), policies));

        // With `--map-listener` to a named port, the operator has chosen the address.
        let is_placed = !gateways.choices.verdict(&gateway.full_name()).has_own_address()
            && gateways.choices.mapping(gateway, spec).is_some_and(Option::is_some);
        if !is_placed {
            notes.extend(listener_settings::address_note(gateway));
        }

        let mut host = ServedHost { is_tls: spec.terminates_tls(), notes, ..ServedHost::default() };
        listener_settings::check_clients(gateway, spec, cluster, &mut host);
        host
    }

    /// Whether the route has an open rule for a host at a port.
    fn is_published(&self, host: Option<&String>, port: &NodePort) -> bool {
        let published = &self.surroundings.cluster.published;
        published.has_host(&rule_names(self.route), host, port.as_deref())
    }

    /// Returns the `hosts` for which the route already has a rule at `settings.port`. A closed rule
    /// is kept and stays closed, because a wider route would otherwise receive its requests.
    fn kept(&self, hosts: Vec<Option<String>>, settings: &ServedHost) -> Vec<ServedHost> {
        let published = &self.surroundings.cluster.published;
        let mut kept = Vec::new();
        for host in hosts {
            if self.is_published(host.as_ref(), &settings.port) {
                kept.push(self.served(host, settings));
            } else if published.has_closed_host(
                &rule_names(self.route),
                host.as_ref(),
                &settings.port,
            ) {
                let gateway = self.listener.gateway.source();
                let what = format!(
                    "the route is not served on one address because {gateway} is not accepting new \
                     routes there"
                );
                let mut closed = self.served(host, settings);
                closed.notes.push(Note::closing(what, "check the status of the Gateway"));
                kept.push(closed);
            }
        }
        kept
    }

    fn served(&self, host: Option<String>, settings: &ServedHost) -> ServedHost {
        let beside = self.surroundings.listeners.hosts_beside(self.listener);
        ServedHost { excluded: narrower(host.as_deref(), beside), host, ..settings.clone() }
    }
}

/// Returns the `hostnames` of a route in lower case.
pub(super) fn hostnames(route: &Route) -> Vec<String> {
    route.spec.hostnames.iter().map(|name| name.to_ascii_lowercase()).collect()
}

/// Intersects the hosts of a route with the host of a listener. `None` matches all hosts.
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

/// Guesses from the port and the section name whether a reference means an HTTPS listener. This is
/// needed when the Gateway is not in the input.
fn names_tls_listener(reference: &ParentReference) -> bool {
    let section = reference.section_name.as_deref().unwrap_or_default();
    reference.port == Some(443)
        || section.split('-').any(|word| matches!(word, "https" | "websecure"))
}

fn held_back(listener: &Listener) -> Note {
    Note::new(
        format!("this fleet does not serve the listener on port {}", json!(listener.port)),
        "pass --listener-port for each port whose routes are public, or use --map-listener",
    )
}

fn unknown_labels(route: &Route, cluster: &Cluster) -> Note {
    let namespace = route.namespace();
    let what = format!(
        "a listener selects namespaces by label, but the labels of namespace {namespace} are \
         unknown"
    );
    if cluster.is_live() {
        let instead =
            "allow sync to list and watch namespaces; see docs/guides/kubernetes.md#permissions";
        return Note::new(what, instead);
    }
    Note::closing(what, "import the Namespace too")
}
