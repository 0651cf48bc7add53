//! The statuses that the Gateway API asks of a controller, as patches of those objects whose status
//! differs.
//!
//! Invariant: a patch changes only entries of this controller, and only in the version of the
//! object that it was computed from.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tradewind_import::kubernetes::{
    Cluster, Condition, Gateways, Object, Parent, RouteState, Served, list,
};
use tradewind_import::translation::Import;

use super::acceptance::{Acceptance, ClosedRules};
use super::certificates::SecretFaults;
use super::watch::status_path;
use crate::sync::fallbacks::Refusal;

/// A change of a status.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Patch {
    pub(super) path: String,
    /// Distinguishes the object from an earlier one with the same name.
    pub(super) uid: String,
    pub(super) change: Value,
}

/// What became of the objects of a cluster.
pub(super) struct Outcome {
    pub(super) gateways: Gateways,
    pub(super) routes: Vec<RouteState>,
    pub(super) import: Import,
    /// The Secrets that cannot be used; none without `--secrets`.
    pub(super) secret_faults: Option<SecretFaults>,
    /// The sources whose rules the token does not allow.
    pub(super) refused: BTreeMap<String, Refusal>,
}

/// The number of routes for each Gateway and name of a listener.
type AttachedRoutes<'a> = BTreeMap<(&'a str, &'a str), usize>;

/// The patches after which every status is right.
pub(super) fn patches(
    cluster: &Cluster,
    outcome: &Outcome,
    is_in_force: bool,
    now: &str,
) -> Vec<Patch> {
    let mut patches = Vec::new();
    let controller = cluster.controller.as_deref().unwrap_or_default();
    for class in cluster.of_kind("GatewayClass") {
        if class.spec()["controllerName"] == json!(controller) {
            let held = &class.body["status"];
            let accepted = condition(class, held, ("Accepted", "True", "Accepted", ""), now);
            add(class, json!({ "conditions": merged(held, &[accepted]) }), &mut patches);
        }
    }
    let attached = attached_routes(&outcome.routes);
    for gateway in cluster.of_kind("Gateway") {
        if cluster.has_gateway(gateway) && outcome.gateways.serves(&gateway.full_name()) {
            let unresolved = |listener: &Value| {
                unresolved_secret(cluster, gateway, listener, outcome.secret_faults.as_ref()?)
            };
            let status = gateway_status(gateway, &attached, &unresolved, is_in_force, now);
            add(gateway, status, &mut patches);
        }
    }
    let closed = ClosedRules::of(&outcome.import, &outcome.refused);
    for state in &outcome.routes {
        let (kind, namespace, name) = &state.route;
        let Some(route) = cluster.get(kind, namespace, name) else { continue };
        let parents = route_parents(route, state, &closed.acceptance(state), controller, now);
        if parents != list(&route.body["status"]["parents"]) {
            add(route, json!({ "parents": parents }), &mut patches);
        }
    }
    patches
}

/// Adds a patch unless the object has this status.
pub(super) fn add(object: &Object, status: Value, patches: &mut Vec<Patch>) {
    let held = &object.body["status"];
    let is_same =
        status.as_object().is_some_and(|all| all.iter().all(|(key, value)| held[key] == *value));
    if !is_same {
        let metadata = &object.body["metadata"];
        let version = json!({ "resourceVersion": metadata["resourceVersion"] });
        patches.push(Patch {
            path: status_path(&object.key),
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
            change: json!({ "metadata": version, "status": status }),
        });
    }
}

/// The new `status.parents`. Entries keep their places, or two controllers would reorder them
/// forever.
fn route_parents(
    route: &Object,
    state: &RouteState,
    acceptance: &Acceptance,
    controller: &str,
    now: &str,
) -> Vec<Value> {
    let entry = |parent: &Parent, held: &Value| {
        let conditions = route_conditions(parent, state, acceptance);
        let conditions = conditions.iter().map(|(kind, one)| {
            let holds = if one.holds { "True" } else { "False" };
            condition(route, held, (kind, holds, one.reason, &one.message), now)
        });
        let mut conditions = merged(held, &conditions.collect::<Vec<_>>());
        if !parent.accepted.holds || !matches!(acceptance, Acceptance::Partial(_)) {
            conditions.retain(|one| one["type"] != "PartiallyInvalid");
        }
        json!({
            "parentRef": parent.reference,
            "controllerName": controller,
            "conditions": conditions,
        })
    };
    let mut missing: Vec<&Parent> = state.parents.iter().collect();
    let mut entries = Vec::new();
    for held in list(&route.body["status"]["parents"]) {
        let reference = &held["parentRef"];
        if held["controllerName"] != controller || state.unserved.contains(reference) {
            entries.push(held.clone());
        } else if let Some(index) = missing.iter().position(|one| one.reference == *reference) {
            entries.push(entry(missing.remove(index), held));
        }
    }
    entries.extend(missing.into_iter().map(|parent| entry(parent, &Value::Null)));
    entries
}

fn route_conditions(
    parent: &Parent,
    state: &RouteState,
    acceptance: &Acceptance,
) -> Vec<(&'static str, Condition)> {
    let unsupported = |holds, message: &String| Condition {
        holds,
        reason: "UnsupportedValue",
        message: message.clone(),
    };
    let mut accepted = parent.accepted.clone();
    let mut partial = None;
    match acceptance {
        Acceptance::Nothing(message) if accepted.holds => accepted = unsupported(false, message),
        Acceptance::Partial(message) if accepted.holds => {
            partial = Some(("PartiallyInvalid", unsupported(true, message)));
        }
        _ => {}
    }
    let mut conditions = vec![("Accepted", accepted), ("ResolvedRefs", state.references.clone())];
    conditions.extend(partial);
    conditions
}

/// Why a listener cannot use one of its certificates.
fn unresolved_secret(
    cluster: &Cluster,
    gateway: &Object,
    listener: &Value,
    faults: &SecretFaults,
) -> Option<Condition> {
    let mut secrets = Served::secrets_of_listener(cluster, gateway, listener).into_iter();
    secrets.find_map(|secret| match secret {
        Err(condition) => Some(condition),
        Ok(secret) => {
            let message = faults.get(&secret)?.clone();
            Some(Condition { holds: false, reason: "InvalidCertificateRef", message })
        }
    })
}

fn gateway_status(
    gateway: &Object,
    attached: &AttachedRoutes<'_>,
    unresolved: &dyn Fn(&Value) -> Option<Condition>,
    is_in_force: bool,
    now: &str,
) -> Value {
    let held = &gateway.body["status"];
    // A replica that sees the nodes a moment later must not take the condition back.
    let was_programmed = list(&held["conditions"]).iter().any(|one| {
        one["type"] == "Programmed"
            && one["status"] == "True"
            && one["observedGeneration"] == gateway.body["metadata"]["generation"]
    });
    let programmed = match is_in_force || was_programmed {
        true => ("Programmed", "True", "Programmed", ""),
        false => {
            ("Programmed", "False", "Pending", "not all connected nodes have the rules in force")
        }
    };
    let accepted = ("Accepted", "True", "Accepted", "");
    let name = gateway.full_name();
    let listeners = list(&gateway.spec()["listeners"]).iter().map(|listener| {
        let all = list(&held["listeners"]);
        let known =
            all.iter().find(|known| known["name"] == listener["name"]).unwrap_or(&Value::Null);
        let is_http = matches!(listener["protocol"].as_str(), Some("HTTP" | "HTTPS"));
        let fault = unresolved(listener);
        let resolved = match &fault {
            Some(fault) => ("ResolvedRefs", "False", fault.reason, fault.message.as_str()),
            None => ("ResolvedRefs", "True", "ResolvedRefs", ""),
        };
        let conditions = match is_http {
            true => [accepted, resolved, programmed],
            false => [
                ("Accepted", "False", "UnsupportedProtocol", "rules are for HTTP and HTTPS"),
                resolved,
                ("Programmed", "False", "Invalid", "rules are for HTTP and HTTPS"),
            ],
        };
        let kinds = ["HTTPRoute", "GRPCRoute"]
            .map(|kind| json!({ "group": "gateway.networking.k8s.io", "kind": kind }));
        let routes = attached.get(&(name.as_str(), listener["name"].as_str().unwrap_or_default()));
        let mut status = json!({
            "name": listener["name"],
            "supportedKinds": if is_http { json!(kinds) } else { json!([]) },
            "attachedRoutes": routes.copied().unwrap_or_default(),
        });
        let conditions = conditions.map(|one| condition(gateway, known, one, now));
        status["conditions"] = merged(known, &conditions).into();
        status
    });
    let listeners: Vec<Value> = listeners.collect();
    let conditions = [accepted, programmed].map(|one| condition(gateway, held, one, now));
    json!({ "conditions": merged(held, &conditions), "listeners": listeners })
}

fn attached_routes(routes: &[RouteState]) -> AttachedRoutes<'_> {
    let mut counts = AttachedRoutes::new();
    for route in routes {
        let listeners = route.parents.iter().flat_map(|parent| {
            parent.listeners.iter().map(|listener| (parent.gateway.as_str(), listener.as_str()))
        });
        for listener in listeners.collect::<BTreeSet<_>>() {
            *counts.entry(listener).or_default() += 1;
        }
    }
    counts
}

/// The conditions of a status, with ours in place of those of the same type. The controllers of
/// policies add conditions of other types.
fn merged(held: &Value, ours: &[Value]) -> Vec<Value> {
    let mut conditions = list(&held["conditions"]).to_vec();
    for condition in ours {
        match conditions.iter_mut().find(|known| known["type"] == condition["type"]) {
            Some(known) => known.clone_from(condition),
            None => conditions.push(condition.clone()),
        }
    }
    conditions
}

/// A condition; it keeps its time while its state is the same.
fn condition(
    object: &Object,
    held: &Value,
    (kind, holds, reason, message): (&str, &str, &str, &str),
    now: &str,
) -> Value {
    let conditions = list(&held["conditions"]);
    let known = conditions
        .iter()
        .find(|known| known["type"] == json!(kind) && known["status"] == json!(holds));
    let since = known.map_or(json!(now), |known| known["lastTransitionTime"].clone());
    json!({
        "type": kind,
        "status": holds,
        "reason": reason,
        "message": message,
        "observedGeneration": object.body["metadata"]["generation"],
        "lastTransitionTime": since,
    })
}
