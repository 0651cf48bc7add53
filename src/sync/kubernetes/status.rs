//! Computes the statuses that the Gateway API requires of a controller, and patches for the objects
//! whose status differs.
//!
//! Invariant: a patch changes only entries of this controller, and only in the version of the
//! object that it was computed from.

use std::collections::BTreeSet;

use serde_json::json;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::{GatewayClass, Object};
use tradewind_import::kubernetes::api::status::{ParentStatus, StatusCondition};
use tradewind_import::kubernetes::{Cluster, RouteCondition, RouteParent, RouteState};

use super::acceptance::{Acceptance, ClosedRules};
use super::gateway_choice::exclusion_condition;
use super::outcome::SyncOutcome;
use super::patch::{Patch, conditions_patch, merged};
use super::{features, gateway_classes, gateway_status, policy_status};

/// Returns the patches that bring all statuses up to date.
pub(super) fn patches(
    cluster: &Cluster,
    outcome: &SyncOutcome,
    is_active: bool,
    now: &str,
) -> Vec<Patch> {
    let mut patches = Vec::new();
    // Write no status while these kinds cannot be read, because every route would seem to have lost
    // its Gateway.
    if ["Gateway", "GatewayClass"].iter().any(|kind| cluster.unreadable.contains(kind)) {
        return patches;
    }

    let controller = cluster.controller.as_deref().unwrap_or_default();
    let choices = &outcome.gateways.choices;
    for class in cluster.all::<GatewayClass>().filter(|it| it.spec.controller_name == controller) {
        if gateway_classes::is_served(class, cluster, choices) {
            let accepted = gateway_classes::acceptance(class, choices);
            patches.extend(conditions_patch(class, &[("Accepted", accepted)], now));
            patches.extend(features::patch(class, cluster, outcome));
        }
    }

    gateway_status::add_patches(cluster, outcome, is_active, now, &mut patches);
    patches.extend(policy_status::patches(cluster, outcome, now));

    let closed = ClosedRules::of(&outcome.import, &outcome.refused);
    for state in &outcome.routes {
        let (kind, namespace, name) = &state.route;
        let Some(route) = cluster.get(kind, namespace, name) else { continue };
        let parents = route_parents(route, state, &closed, choices, controller, now);
        if parents != route.status.parents {
            patches.push(Patch::of(route, json!({ "parents": parents })));
        }
    }

    patches
}

/// Computes the new `status.parents` of a route. Entries keep their positions, because two
/// controllers would otherwise reorder them forever.
fn route_parents(
    route: &Object,
    state: &RouteState,
    closed: &ClosedRules<'_>,
    choices: &Choices,
    controller: &str,
    now: &str,
) -> Vec<ParentStatus> {
    let entry = |parent: &RouteParent, held: &[StatusCondition]| {
        let acceptance = &closed.acceptance(state, parent);
        let conditions = route_conditions(parent, state, acceptance);
        let mut conditions = merged(route, held, &conditions, now);
        if !parent.accepted.holds || !matches!(acceptance, Acceptance::Partial(_)) {
            conditions.retain(|one| one.r#type != "PartiallyInvalid");
        }
        let parent_ref = json!(parent.reference);
        ParentStatus { parent_ref, controller_name: controller.to_owned(), conditions }
    };

    // Update or drop this fleet's entries, keep those of others, and append the new ones.
    let mut missing: Vec<&RouteParent> = state.parents.iter().collect();
    let mut entries = Vec::new();
    for held in &route.status.parents {
        let is_meant = |reference| json!(reference) == held.parent_ref;
        if held.controller_name != controller || state.unserved.iter().any(|(_, it)| is_meant(it)) {
            entries.push(held.clone());
        } else if let Some(index) = missing.iter().position(|one| is_meant(&one.reference)) {
            entries.push(entry(missing.remove(index), &held.conditions));
        }
    }
    entries.extend(missing.into_iter().map(|parent| entry(parent, &[])));

    // An unserved Gateway gets a provisional entry, which the fleet that serves it replaces.
    for (gateway, reference) in &state.unserved {
        if !entries.iter().any(|known| known.parent_ref == json!(reference))
            && let Some(accepted) = exclusion_condition(choices.verdict(gateway))
        {
            let parent = RouteParent {
                reference: reference.clone(),
                gateway: String::new(),
                listeners: Vec::new(),
                ports: BTreeSet::new(),
                accepted,
            };
            entries.push(entry(&parent, &[]));
        }
    }
    entries
}

fn route_conditions(
    parent: &RouteParent,
    state: &RouteState,
    acceptance: &Acceptance,
) -> Vec<(&'static str, RouteCondition)> {
    let unsupported = |holds, message: &String| RouteCondition {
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
