//! HTTPRoute and GRPCRoute: a rule for each of their rules.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::backends::Backends;
use super::gateways::Gateways;
use super::hosts::{self, HostGroup, TlsHosts, intersection};
use super::http_route::Match;
use super::known_fields::{GRPC_RULE, HTTP_RULE, ROUTE};
use super::listeners::{Attachment, Condition, Parent, Surroundings, hostnames, listener_host};
use super::objects::{Cluster, Key, Object, list};
use super::own_filters::OwnFilters;
use super::policies::{Policies, Target};
use super::precedence::{self, Candidate};
use super::route_rules::{rule_name, rules};
use super::{grpc_route, http_route, regions, route_filters};
use crate::draft::Draft;
use crate::missing::Note;
use crate::translation::Translation;

/// What became of a route, for its status.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteState {
    pub route: Key,
    pub parents: Vec<Parent>,
    /// Its references to Gateways of this controller that another fleet may serve.
    pub unserved: Vec<Value>,
    /// Whether all its references lead somewhere.
    pub references: Condition,
    /// The source of each of its rules, under which an `Import` has their notes.
    pub sources: Vec<String>,
}

/// Adds the rules of all routes.
pub(super) fn translate(cluster: &Cluster, all: &mut Translation) -> Vec<RouteState> {
    let gateways = Gateways::of(cluster, &all.choices);
    let surroundings = Surroundings { cluster, gateways, policies: Policies::of(cluster) };
    let attached: Vec<(&Object, Attachment)> =
        cluster.routes().map(|route| (route, Attachment::of(route, &surroundings))).collect();
    let tls_hosts = tls_hosts(&attached, &surroundings);
    let ages = positions_by_age(cluster);
    let mut candidates = Vec::new();
    let mut states = Vec::new();
    let mut left_out: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (route, attachment) in attached {
        report_unserved_hosts(route, &attachment, cluster, all);
        let groups = hosts::group(&attachment.hosts, &tls_hosts);
        let (unserved_names, unserved): (Vec<String>, Vec<Value>) =
            attachment.unserved.into_iter().unzip();
        if groups.is_empty() {
            for gateway in unserved_names {
                left_out.entry(gateway).or_default().push(route.full_name());
            }
        }
        let mut state = RouteState {
            route: route.key.clone(),
            parents: attachment.parents,
            unserved,
            references: Condition::holds("ResolvedRefs"),
            sources: Vec::new(),
        };
        for (index, rule) in rules(route).iter().enumerate() {
            let position = [ages[&route.key], index];
            let candidate = read_rule(rule, position, route, &surroundings, &mut state);
            candidates.extend(for_each_group(&candidate, &groups));
        }
        states.push(state);
    }
    surroundings.gateways.report(&left_out, all);
    all.drafts.extend(precedence::ordered(candidates));
    states
}

/// The hosts whose HTTPS requests go to a listener of their own.
fn tls_hosts(attached: &[(&Object, Attachment)], surroundings: &Surroundings<'_>) -> TlsHosts {
    let Surroundings { cluster, gateways, .. } = surroundings;
    let served = cluster
        .of_kind("Gateway")
        .filter(|gateway| cluster.has_gateway(gateway) && gateways.serves(&gateway.full_name()));
    let listeners = served.flat_map(|gateway| list(&gateway.spec()["listeners"]));
    let of_listeners = listeners.filter(|one| one["protocol"] == "HTTPS").map(listener_host);
    // These add the listeners of Gateways that are not in the input.
    let of_routes = attached.iter().flat_map(|(_, attachment)| &attachment.hosts);
    let of_routes = of_routes.filter(|one| one.is_tls).map(|one| one.host.clone());
    TlsHosts(of_listeners.chain(of_routes).collect())
}

/// The position of each route from the oldest to the newest, with ties in alphabetical order.
fn positions_by_age(cluster: &Cluster) -> BTreeMap<&Key, usize> {
    let mut routes: Vec<&Object> = cluster.routes().collect();
    routes.sort_by_cached_key(|route| {
        // Kubernetes writes these times in UTC, so their texts sort in the order of time.
        let created = route.body["metadata"]["creationTimestamp"].as_str().map(str::to_owned);
        (created.is_none(), created, route.full_name())
    });
    routes.into_iter().enumerate().map(|(position, route)| (&route.key, position)).collect()
}

/// Translates a rule, without hosts, and records it in the state of its route.
fn read_rule(
    rule: &Value,
    position: [usize; 2],
    route: &Object,
    surroundings: &Surroundings<'_>,
    state: &mut RouteState,
) -> Candidate {
    let is_grpc = route.key.0 == "GRPCRoute";
    let number = position[1] + 1;
    let mut draft = Draft {
        name: rule_name(rule, number, route),
        source: format!("{}, rule {number}", route.source()),
        ..Draft::default()
    };
    state.sources.push(draft.source.clone());
    let read_match = if is_grpc { grpc_route::read_match } else { http_route::read_match };
    let mut matches: Vec<Match> = list(&rule["matches"]).iter().map(read_match).collect();
    if matches.is_empty() {
        matches.push(read_match(&Value::Null));
    }
    let mut notes = ROUTE.check(route.spec(), "spec");
    notes.extend(if is_grpc { GRPC_RULE } else { HTTP_RULE }.check(rule, "spec.rules"));
    notes.extend(policy_notes(rule, route, &surroundings.policies));
    if surroundings.gateways.needs_choice() {
        notes.push(surroundings.gateways.choice_note());
        draft.order = Some(precedence::last());
    }
    let mut conditions = Vec::new();
    for one in matches {
        draft.alternatives.push(one.alternative);
        conditions.push(one.conditions);
        notes.extend(one.notes);
    }
    notes.into_iter().for_each(|note| draft.note(note));
    regions::read(route, &mut draft);
    add_filters(rule, &mut draft);
    OwnFilters::of(route).apply(&mut draft);
    if !draft.data.contains_key("redirect") {
        route_filters::policies(rule, &mut draft);
        let scheme = if is_grpc { "h2c" } else { "http" };
        let backends = Backends::of_rule(rule, scheme, route, surroundings);
        if let Some(failure) = &backends.failure {
            state.references = failure.clone();
        }
        backends.write(&mut draft);
    }
    Candidate { draft, conditions, position }
}

fn add_filters(rule: &Value, draft: &mut Draft) {
    route_filters::apply(list(&rule["filters"]), draft);
    match list(&rule["backendRefs"]) {
        [one] => route_filters::apply(list(&one["filters"]), draft),
        several if several.iter().any(|one| !list(&one["filters"]).is_empty()) => {
            let what = "backendRefs, filters: filters belong to a rule, not to one of its targets";
            draft.note(Note::closing(what, "write a rule of its own for that service"));
        }
        _ => {}
    }
}

/// The notes about the policies of a rule, of its namespace and of its Services.
fn policy_notes(rule: &Value, route: &Object, policies: &Policies<'_>) -> Vec<Note> {
    let namespace = route.namespace();
    let section = Some(rule["name"].as_str().unwrap_or_default());
    let mut targets = vec![
        Target { kind: &route.key.0, namespace, name: route.name(), section },
        Target { kind: "Namespace", namespace, name: namespace, section: None },
    ];
    targets.extend(list(&rule["backendRefs"]).iter().map(|backend| Target {
        kind: backend["kind"].as_str().unwrap_or("Service"),
        namespace: backend["namespace"].as_str().unwrap_or(namespace),
        name: backend["name"].as_str().unwrap_or_default(),
        section: None,
    }));
    targets.into_iter().flat_map(|target| policies.notes(target)).collect()
}

/// A copy of a rule for each group of hosts.
fn for_each_group(candidate: &Candidate, groups: &[HostGroup]) -> Vec<Candidate> {
    let mut copies = Vec::new();
    for group in groups {
        let mut draft = candidate.draft.clone();
        draft.hosts.clone_from(&group.hosts);
        group.notes.iter().for_each(|note| draft.note(note.clone()));
        if let Some(scheme) = group.scheme {
            for alternative in &mut draft.alternatives {
                alternative.insert("scheme".to_owned(), json!(scheme));
            }
        }
        if !copies.is_empty() && group.scheme == Some("https") {
            draft.name.push_str(".tls");
        }
        let conditions = candidate.conditions.clone();
        copies.push(Candidate { draft, conditions, position: candidate.position });
    }
    copies
}

/// Says why a route, or one of its hosts, gets no rule.
fn report_unserved_hosts(
    route: &Object,
    attachment: &Attachment,
    cluster: &Cluster,
    all: &mut Translation,
) {
    let source = route.source();
    attachment.notes.iter().for_each(|note| all.note(&source, note.clone()));
    // In a cluster, the status of the route has the reason.
    if cluster.is_live() {
        return;
    }
    if attachment.hosts.is_empty() {
        for parent in &attachment.parents {
            let instead = "correct parentRefs or hostnames, or the listeners of the Gateway";
            all.note(&source, Note::new(&parent.accepted.message, instead));
        }
        return;
    }
    for host in hostnames(route) {
        let mut served = attachment.hosts.iter().map(|one| one.host.as_deref());
        if !served.any(|served| served.is_none_or(|own| intersection(own, &host).is_some())) {
            let what = format!("hostname {host}: no listener of the Gateway serves it");
            all.note(&source, Note::new(what, "add a listener, or remove the host"));
        }
    }
}
