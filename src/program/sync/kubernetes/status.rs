//! The statuses that the Gateway API asks of a controller, as patches of those objects whose status
//! differs.
//!
//! Invariant: a patch changes only entries of this controller, and only in the version of the
//! object that it was computed from.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_import::kubernetes::{
    Cluster, Condition, Gateways, Object, Parent, RouteState, TlsReference, list,
};
use tradewind_import::translation::Import;

use super::acceptance::{Acceptance, ClosedRules};
use super::certificates::SecretFaults;
use super::gateway_status::{self, not_chosen};
use super::resources::object_path;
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
    pub(super) tls_references: Vec<TlsReference>,
    /// The Secrets that cannot be used; none without `--secrets`.
    pub(super) secret_faults: Option<SecretFaults>,
    /// The sources whose rules the token does not allow.
    pub(super) refused: BTreeMap<String, Refusal>,
}

/// The patches after which every status is right.
pub(super) fn patches(
    cluster: &Cluster,
    outcome: &Outcome,
    is_in_force: bool,
    now: &str,
) -> Vec<Patch> {
    let mut patches = Vec::new();
    // Every route would seem to have lost its Gateway.
    if ["Gateway", "GatewayClass"].iter().any(|kind| cluster.unreadable.contains(kind)) {
        return patches;
    }
    let controller = cluster.controller.as_deref().unwrap_or_default();
    for class in cluster.of_kind("GatewayClass") {
        if class.spec()["controllerName"] == json!(controller) {
            let held = &class.body["status"];
            let accepted = [("Accepted", Condition::holds("Accepted"))];
            add(class, json!({ "conditions": merged(class, held, &accepted, now) }), &mut patches);
        }
    }
    gateway_status::add_patches(cluster, outcome, is_in_force, now, &mut patches);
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
            path: format!("{}/status", object_path(&object.key)),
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
        let mut conditions = merged(route, held, &conditions, now);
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
    // A fleet that serves such a Gateway replaces the entry.
    for reference in &state.unserved {
        if !entries.iter().any(|known| known["parentRef"] == *reference) {
            let parent = Parent {
                reference: reference.clone(),
                gateway: String::new(),
                listeners: Vec::new(),
                accepted: not_chosen(),
            };
            entries.push(entry(&parent, &Value::Null));
        }
    }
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

/// The conditions of a status, with ours in place of those of the same type. The controllers of
/// policies add conditions of other types.
pub(super) fn merged(
    object: &Object,
    held: &Value,
    ours: &[(&str, Condition)],
    now: &str,
) -> Vec<Value> {
    let mut conditions = list(&held["conditions"]).to_vec();
    for (kind, state) in ours {
        let condition = condition(object, held, kind, state, now);
        match conditions.iter_mut().find(|known| known["type"] == condition["type"]) {
            Some(known) => *known = condition,
            None => conditions.push(condition),
        }
    }
    conditions
}

/// A condition; it keeps its time while its state is the same.
fn condition(object: &Object, held: &Value, kind: &str, state: &Condition, now: &str) -> Value {
    let holds = if state.holds { "True" } else { "False" };
    let conditions = list(&held["conditions"]);
    let known = conditions
        .iter()
        .find(|known| known["type"] == json!(kind) && known["status"] == json!(holds));
    let since = known.map_or(json!(now), |known| known["lastTransitionTime"].clone());
    json!({
        "type": kind,
        "status": holds,
        "reason": state.reason,
        "message": state.message,
        "observedGeneration": object.body["metadata"]["generation"],
        "lastTransitionTime": since,
    })
}
