//! Translates each rule of an HTTPRoute, GRPCRoute, TLSRoute or TCPRoute into a Tradewind rule.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_model::rule::passthrough::Carried;

use super::api::checked::Checked;
use super::api::object::{Key, Route};
use super::api::route::{ParentReference, RouteRule};
use super::backends::Backends;
use super::cluster::Cluster;
use super::gateways::Gateways;
use super::hosts::{self, HostGroup, ServedHost, TlsHosts, intersection};
use super::http_route::Match;
use super::listener_sets::{GatewayListener, Listeners};
use super::listeners::{Attachment, RouteContext, RouteParent, hostnames};
use super::own_filters::OwnFilters;
use super::policies::{Policies, PolicyTarget};
use super::precedence::{self, RankedRule};
use super::route_rules::{rule_name, rules};
use super::{grpc_route, http_route, regions, route_filters, route_mirrors, unreadable};
use crate::choices::NodePort;
use crate::choices::gateway_verdict::GatewayPlace;
use crate::condition::RouteCondition;
use crate::draft::Draft;
use crate::missing::Note;
use crate::order::Order;
use crate::translation::Translation;
use crate::{host_patterns, mirrors};

/// The result of translating a route, from which its status is written.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteState {
    pub route: Key,
    pub parents: Vec<RouteParent>,
    /// The Gateways of this controller that another fleet may serve, each with the route's reference.
    pub unserved: Vec<(String, ParentReference)>,
    /// The `ResolvedRefs` condition: whether all references of the route could be resolved.
    pub references: RouteCondition,
    /// How messages name each rule of the route, such as `HTTPRoute shop/web, rule 1`. An `Import`
    /// lists the rule's notes under this name.
    pub sources: Vec<String>,
}

/// The hosts of a route that share a node port and a TLS mode.
struct RouteVariant {
    port: NodePort,
    carried: Option<Carried>,
    groups: Vec<HostGroup>,
}

/// Adds the rules of all routes.
pub(super) fn translate(cluster: &Cluster, all: &mut Translation) -> Vec<RouteState> {
    // Attach each route to its listeners.
    let gateways = Gateways::of(cluster, &all.choices);
    let listeners = Listeners::of(cluster);
    let policies = Policies::of(cluster);
    let surroundings = RouteContext { cluster, gateways, listeners, policies };
    let attached: Vec<(&Route, Attachment)> =
        cluster.routes().map(|route| (route, Attachment::of(route, &surroundings))).collect();
    let tls_hosts = tls_hosts(&attached, &surroundings);

    // Record the shared Gateways for `sync`. While routes may be missing, keep its earlier records.
    let stored = &mut all.input.stored;
    if all.input.hides_routes {
        stored.granted.clone_from(&cluster.published.input.granted);
        stored.shared_gateways.clone_from(&cluster.published.input.shared_gateways);
    }
    if cluster.is_live() && attached.iter().any(|(_, it)| !it.hosts.is_empty()) {
        let shared = surroundings.gateways.at_shared_address(cluster);
        stored.shared_gateways.get_or_insert_default().extend(shared);
    }

    // Translate each rule of each route, once for each port and group of hosts.
    let ages = positions_by_age(cluster);
    let mut candidates = Vec::new();
    let mut states = Vec::new();
    let mut skipped: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (route, attachment) in attached {
        report_unserved_hosts(route, &attachment, cluster, all);
        let variants = variants(route, &attachment.hosts, &tls_hosts);
        if attachment.hosts.is_empty() {
            for (gateway, _) in &attachment.unserved {
                skipped.entry(gateway.clone()).or_default().push(route.full_name());
            }
        }

        let mut state = RouteState {
            route: route.key.clone(),
            parents: attachment.parents,
            unserved: attachment.unserved,
            references: RouteCondition::holds("ResolvedRefs"),
            sources: Vec::new(),
        };
        for (index, rule) in rules(route).iter().enumerate() {
            let position = [ages[&route.key], index];
            for variant in &variants {
                let candidate =
                    read_rule(rule, position, route, variant, &surroundings, &mut state, all);
                for rule in for_each_group(&candidate, &variant.groups) {
                    candidates.extend(unreadable::close_new_parts(rule, route, cluster));
                }
            }
        }

        state.sources.dedup();
        states.push(state);
    }

    surroundings.gateways.report(&skipped, all);
    surroundings.gateways.report_unknown_listeners(cluster, all);

    // Order the TLS and TCP rules, and then the HTTP rules.
    for RankedRule { mut draft, position, .. } in
        candidates.extract_if(.., |it| it.draft.forwards_connections())
    {
        // If several TLS or TCP routes have the same host, the oldest route wins.
        let priority = position.iter().map(|it| -i64::try_from(*it).unwrap_or(i64::MAX)).collect();
        draft.order.get_or_insert(Order { priority, ..precedence::last() });
        all.drafts.push(draft);
    }

    all.drafts.extend(precedence::ordered(candidates));
    states
}

/// Groups the hosts of a route by port. The hosts of a TLSRoute are also grouped by the TLS mode of
/// their listeners.
fn variants(
    route: &Route,
    hosts: &[ServedHost],
    tls_hosts: &BTreeMap<NodePort, TlsHosts>,
) -> Vec<RouteVariant> {
    let mut divided: BTreeMap<(NodePort, bool), Vec<&ServedHost>> = BTreeMap::new();
    for host in hosts {
        let terminates = host.is_tls && route.key.0 == "TLSRoute";
        divided.entry((host.port.clone(), terminates)).or_default().push(host);
    }

    if divided.is_empty() {
        // A route without hosts is still translated, because its status reports whether its
        // references are valid.
        divided.insert((None, false), Vec::new());
    }

    let mut variants = Vec::new();
    for ((port, terminates), hosts) in divided {
        let carried = match route.key.0.as_str() {
            "TLSRoute" if terminates => Some(Carried::TerminatedTls),
            "TLSRoute" => Some(Carried::Tls),
            "TCPRoute" => Some(Carried::Tcp),
            _ => None,
        };
        let groups = hosts::group(&hosts, tls_hosts.get(&port).unwrap_or(&TlsHosts::default()));
        variants.push(RouteVariant { port, carried, groups });
    }
    variants
}

/// Returns the hosts that have an HTTPS listener, for each node port.
fn tls_hosts(
    attached: &[(&Route, Attachment)],
    surroundings: &RouteContext<'_>,
) -> BTreeMap<NodePort, TlsHosts> {
    let RouteContext { gateways, listeners, .. } = surroundings;
    let mut by_port: BTreeMap<NodePort, TlsHosts> = BTreeMap::new();
    for GatewayListener { gateway, spec, .. } in listeners.all().filter(|it| it.spec.is_https()) {
        let name = gateway.full_name();
        let mapping = gateways.choices.mapping(gateway, spec);
        let is_ordinary = mapping.is_none() && gateways.serves(&name)
            || gateways.choices.verdict(&name).place == GatewayPlace::OwnAndShared;
        for port in mapping.into_iter().chain(is_ordinary.then_some(&None)) {
            by_port.entry(port.clone()).or_default().0.insert(spec.host());
        }
    }

    // The listeners of Gateways that are not in the input are known only from the attached routes.
    for one in attached.iter().flat_map(|(_, it)| &it.hosts).filter(|one| one.is_tls) {
        by_port.entry(one.port.clone()).or_default().0.insert(one.host.clone());
    }
    by_port
}

/// The position of each route from the oldest to the newest, with ties in alphabetical order.
fn positions_by_age(cluster: &Cluster) -> BTreeMap<&Key, usize> {
    let mut routes: Vec<&Route> = cluster.routes().collect();
    routes.sort_by_cached_key(|route| {
        let created = route.metadata.creation_timestamp.clone();
        (created.is_none(), created, route.full_name())
    });
    routes.into_iter().enumerate().map(|(position, route)| (&route.key, position)).collect()
}

/// Translates a rule, without hosts, and records it in the state of its route.
fn read_rule(
    rule: &Checked<RouteRule>,
    position: [usize; 2],
    route: &Route,
    variant: &RouteVariant,
    surroundings: &RouteContext<'_>,
    state: &mut RouteState,
    all: &mut Translation,
) -> RankedRule {
    let is_grpc = route.key.0 == "GRPCRoute";
    let number = position[1] + 1;
    let mut draft = Draft {
        name: rule_name(rule, number, route),
        source: format!("{}, rule {number}", route.source()),
        claim: Some(route.claim()),
        port: variant.port.clone(),
        ..Draft::default()
    };
    state.sources.push(draft.source.clone());
    if let Some(carried) = variant.carried {
        draft.carry(carried);
    }

    // Read the matches. A rule without any gets the default match.
    let read_match = if is_grpc || draft.forwards_connections() {
        grpc_route::read_match
    } else {
        http_route::read_match
    };
    let mut matches: Vec<Match> = rule.matches.iter().map(read_match).collect();
    if matches.is_empty() {
        matches.push(read_match(&Value::Null));
    }

    // Collect the notes about unknown fields, policies and a missing choice of Gateways.
    let mut notes = route.spec.notes("spec");
    notes.extend(rule.notes("spec.rules"));
    notes.extend(policy_notes(rule, route, &surroundings.policies));
    if variant.port.is_none() && surroundings.gateways.needs_choice() {
        notes.push(surroundings.gateways.choice_note());
        draft.order = Some(precedence::last());
    }

    let mut conditions = Vec::new();
    for one in matches {
        draft.alternatives.push(one.alternative);
        conditions.push(one.conditions);
        notes.extend(one.notes);
    }
    for note in notes {
        draft.note(note);
    }

    // Add the filters and, unless the rule redirects, its backends.
    regions::read(route, &mut draft);
    route_filters::apply(&rule.filters, &mut draft);
    if let [only] = &rule.backend_refs[..] {
        route_filters::apply(&only.filters, &mut draft);
    }
    OwnFilters::of(route).apply(&mut draft);
    if !draft.data.contains_key("redirect") {
        route_filters::policies(rule, &mut draft);
        add_backends(rule, route, surroundings, &mut draft, state, all);
    }

    RankedRule { draft, conditions, position }
}

/// Adds the targets and the mirrors of a rule.
fn add_backends(
    rule: &RouteRule,
    route: &Route,
    surroundings: &RouteContext<'_>,
    draft: &mut Draft,
    state: &mut RouteState,
    all: &mut Translation,
) {
    let scheme = match draft.carried {
        Some(Carried::Tls) => "https",
        Some(Carried::Tcp | Carried::TerminatedTls) => "tcp",
        None if route.key.0 == "GRPCRoute" => "h2c",
        None => "http",
    };

    // Resolving references also records their failures and ReferenceGrants.
    let mut resolve = |references| {
        let backends = Backends::of_references(references, scheme, route, surroundings);
        if let Some(failure) = &backends.failure {
            state.references = failure.clone();
        }
        all.input.stored.granted.get_or_insert_default().extend(backends.granted.iter().cloned());
        backends
    };

    for mirror in route_mirrors::of(rule, all.choices.ignores_mirrors, draft) {
        let backends = resolve(std::slice::from_ref(&mirror.backend_ref));
        if let Some(failure) = &backends.failure {
            draft.note(mirrors::skipped(&failure.message));
            continue;
        }
        let mut service = Draft::default();
        backends.write(&mut service);
        route_mirrors::add(mirror, service, draft);
    }

    resolve(&rule.backend_refs).write(draft);
}

/// The notes about the policies of a rule, of its namespace and of its Services.
fn policy_notes(rule: &RouteRule, route: &Route, policies: &Policies<'_>) -> Vec<Note> {
    let namespace = route.namespace();
    let section = Some(rule.name.as_deref().unwrap_or_default());
    let mut targets = vec![
        PolicyTarget { kind: &route.key.0, namespace, name: route.name(), section },
        PolicyTarget { kind: "Namespace", namespace, name: namespace, section: None },
    ];
    targets.extend(rule.backend_refs.iter().map(|backend| PolicyTarget {
        kind: backend.kind.as_deref().unwrap_or("Service"),
        namespace: backend.namespace.as_deref().unwrap_or(namespace),
        name: &backend.name,
        section: None,
    }));

    targets.into_iter().flat_map(|target| policies.notes(target)).collect()
}

/// A copy of a rule for each group of hosts.
fn for_each_group(candidate: &RankedRule, groups: &[HostGroup]) -> Vec<RankedRule> {
    let mut copies = Vec::new();
    for group in groups {
        let mut draft = candidate.draft.clone();
        draft.hosts.clone_from(&group.hosts);
        draft.exclusions = exclusions(group, &draft);

        for note in &group.notes {
            draft.note(note.clone());
        }
        for check in &group.client_checks {
            check.apply(&mut draft, group.scheme.is_none());
        }

        if let Some(scheme) = group.scheme {
            for alternative in &mut draft.alternatives {
                alternative.insert("scheme".to_owned(), json!(scheme));
            }
        }

        if !copies.is_empty() && group.scheme == Some("https") {
            draft.name.push_str(".tls");
        }
        let conditions = candidate.conditions.clone();
        copies.push(RankedRule { draft, conditions, position: candidate.position });
    }
    copies
}

/// Returns the conditions that exclude the requests which belong to other listeners.
fn exclusions(group: &HostGroup, draft: &Draft) -> Vec<Value> {
    let [http, https] = &group.excluded;
    // A plain redirect to HTTPS takes no request from an HTTPS listener, so it only needs the
    // exclusions for HTTP.
    let only_upgrades = |it: &Value| {
        it["scheme"] == "https"
            && ["host", "port", "path", "prefix"].iter().all(|key| it[key].is_null())
    };
    let is_upgrade = draft.data.get("redirect").is_some_and(only_upgrades);

    if draft.forwards_connections() || is_upgrade && https.is_superset(http) {
        return host_patterns::conditions(http, None);
    }
    let parts = [(http & https, None), (http - https, Some("http")), (https - http, Some("https"))];
    parts.iter().flat_map(|(hosts, scheme)| host_patterns::conditions(hosts, *scheme)).collect()
}

/// Adds notes that explain why a route, or one of its hosts, gets no rule.
fn report_unserved_hosts(
    route: &Route,
    attachment: &Attachment,
    cluster: &Cluster,
    all: &mut Translation,
) {
    let source = route.source();
    for note in &attachment.notes {
        all.note(&source, note.clone());
    }

    // In a live cluster, the remaining reasons appear in the route's status instead.
    if cluster.is_live() {
        return;
    }

    // If no host is served, report why each Gateway refuses the route.
    if attachment.hosts.is_empty() {
        for parent in attachment.parents.iter().filter(|parent| !parent.accepted.holds) {
            let instead = "correct the route's parentRefs or hostnames, or the Gateway's listeners";
            all.note(&source, Note::new(&parent.accepted.message, instead));
        }
        return;
    }

    // Otherwise report each host that matches no listener.
    for host in hostnames(route).into_iter().filter(|it| !attachment.isolated.contains(it)) {
        let mut served = attachment.hosts.iter().map(|one| one.host.as_deref());
        if !served.any(|served| served.is_none_or(|own| intersection(own, &host).is_some())) {
            let what = format!("hostname {host} does not match any listener of the Gateway");
            all.note(&source, Note::new(what, "add a listener, or remove the host"));
        }
    }
}
