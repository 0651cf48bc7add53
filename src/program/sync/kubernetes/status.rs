//! The statuses that the Gateway API asks of a controller, as patches of those objects whose status
//! differs.
//!
//! Invariant: a patch changes only entries of this controller, and only in the version of the
//! object that it was computed from.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tradewind_import::kubernetes::api::object::{GatewayClass, Object};
use tradewind_import::kubernetes::api::status::{ParentStatus, StatusCondition};
use tradewind_import::kubernetes::{
    Cluster, Condition, Gateways, Parent, RouteState, TlsReference,
};
use tradewind_import::translation::{Import, SourceAtPort};

use super::acceptance::{Acceptance, ClosedRules};
use super::certificates::SecretFaults;
use super::gateway_status::{self, not_chosen};
use super::resources::status_path;
use crate::sync::fallbacks::Refusal;

/// A change of a status.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Patch {
    pub(super) path: String,
    /// Distinguishes the object from an earlier one with the same name.
    pub(super) uid: String,
    /// The `resourceVersion` that it was computed from.
    pub(super) version: Option<String>,
    pub(super) status: Value,
}

impl Patch {
    pub(super) fn of(object: &Object, status: Value) -> Patch {
        Patch {
            path: status_path(object),
            uid: object.metadata.uid.clone().unwrap_or_default(),
            version: object.metadata.resource_version.clone(),
            status,
        }
    }
}

/// What became of the objects of a cluster.
pub(super) struct Outcome {
    pub(super) gateways: Gateways,
    pub(super) routes: Vec<RouteState>,
    pub(super) import: Import,
    pub(super) tls_references: Vec<TlsReference>,
    /// The Secrets that cannot be used; none without `--secrets`.
    pub(super) secret_faults: Option<SecretFaults>,
    /// The sources whose rules were refused.
    pub(super) refused: BTreeMap<SourceAtPort, Refusal>,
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
    for class in cluster.all::<GatewayClass>().filter(|it| it.spec.controller_name == controller) {
        patches.extend(conditions_patch(class, &[("Accepted", Condition::holds("Accepted"))], now));
    }
    gateway_status::add_patches(cluster, outcome, is_in_force, now, &mut patches);
    let closed = ClosedRules::of(&outcome.import, &outcome.refused);
    for state in &outcome.routes {
        let (kind, namespace, name) = &state.route;
        let Some(route) = cluster.get(kind, namespace, name) else { continue };
        let parents = route_parents(route, state, &closed, controller, now);
        if parents != route.status.parents {
            patches.push(Patch::of(route, json!({ "parents": parents })));
        }
    }
    patches
}

/// The patch that gives an object these conditions, unless it has them.
pub(super) fn conditions_patch(
    object: &Object,
    ours: &[(&str, Condition)],
    now: &str,
) -> Option<Patch> {
    let conditions = merged(object, &object.status.conditions, ours, now);
    (conditions != object.status.conditions)
        .then(|| Patch::of(object, json!({ "conditions": conditions })))
}

/// The new `status.parents`. Entries keep their places, or two controllers would reorder them
/// forever.
fn route_parents(
    route: &Object,
    state: &RouteState,
    closed: &ClosedRules<'_>,
    controller: &str,
    now: &str,
) -> Vec<ParentStatus> {
    let entry = |parent: &Parent, held: &[StatusCondition]| {
        let acceptance = &closed.acceptance(state, parent);
        let conditions = route_conditions(parent, state, acceptance);
        let mut conditions = merged(route, held, &conditions, now);
        if !parent.accepted.holds || !matches!(acceptance, Acceptance::Partial(_)) {
            conditions.retain(|one| one.r#type != "PartiallyInvalid");
        }
        let parent_ref = json!(parent.reference);
        ParentStatus { parent_ref, controller_name: controller.to_owned(), conditions }
    };
    let mut missing: Vec<&Parent> = state.parents.iter().collect();
    let mut entries = Vec::new();
    for held in &route.status.parents {
        let is_meant = |reference| json!(reference) == held.parent_ref;
        if held.controller_name != controller || state.unserved.iter().any(is_meant) {
            entries.push(held.clone());
        } else if let Some(index) = missing.iter().position(|one| is_meant(&one.reference)) {
            entries.push(entry(missing.remove(index), &held.conditions));
        }
    }
    entries.extend(missing.into_iter().map(|parent| entry(parent, &[])));
    // A fleet that serves such a Gateway replaces the entry.
    for reference in &state.unserved {
        if !entries.iter().any(|known| known.parent_ref == json!(reference)) {
            let parent = Parent {
                reference: reference.clone(),
                gateway: String::new(),
                listeners: Vec::new(),
                ports: BTreeSet::new(),
                accepted: not_chosen(),
            };
            entries.push(entry(&parent, &[]));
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
/// policies add conditions of other types. A condition keeps its time while its state is the same.
pub(super) fn merged(
    object: &Object,
    held: &[StatusCondition],
    ours: &[(&str, Condition)],
    now: &str,
) -> Vec<StatusCondition> {
    let mut conditions = held.to_vec();
    for (kind, state) in ours {
        let status = if state.holds { "True" } else { "False" };
        let same = held.iter().find(|known| known.r#type == *kind && known.status == status);
        let condition = StatusCondition {
            r#type: (*kind).to_owned(),
            status: status.to_owned(),
            reason: state.reason.to_owned(),
            message: state.message.clone(),
            observed_generation: object.metadata.generation,
            last_transition_time: same.map_or(now, |it| &it.last_transition_time).to_owned(),
        };
        match conditions.iter_mut().find(|known| known.r#type == *kind) {
            Some(known) => *known = condition,
            None => conditions.push(condition),
        }
    }
    conditions
}
