//! The statuses of Gateways and ListenerSets.

use std::collections::BTreeMap;

use serde_json::json;
use tradewind_import::kubernetes::api::object::{Gateway, Key, ListenerSet};
use tradewind_import::kubernetes::{
    Cluster, GatewayListener, Listeners, RouteCondition, gateway_of,
};

use super::gateway_choice::{
    SHARED_ADDRESS, exclusion_condition, is_excluded, is_unclaimed, shared_address, was_not_chosen,
};
use super::listener_status::{ListenerStatusContext, PENDING, programmed};
use super::outcome::SyncOutcome;
use super::patch::{Patch, conditions_patch};

struct GatewayStatuses<'a> {
    context: ListenerStatusContext<'a>,
    listeners: Listeners<'a>,
    is_active: bool,
    patches: &'a mut Vec<Patch>,
}

pub(super) fn add_patches(
    cluster: &Cluster,
    outcome: &SyncOutcome,
    is_active: bool,
    now: &str,
    patches: &mut Vec<Patch>,
) {
    // Group the ListenerSets by their Gateway.
    let mut sets: BTreeMap<&Key, Vec<&ListenerSet>> = BTreeMap::new();
    for set in cluster.all::<ListenerSet>() {
        if let Some(gateway) = gateway_of(set, cluster) {
            sets.entry(&gateway.key).or_default().push(set);
        }
    }

    let context = ListenerStatusContext::new(cluster, outcome, now);
    let listeners = Listeners::of(cluster);
    let mut statuses = GatewayStatuses { context, listeners, is_active, patches };

    // Write the full status of each served Gateway, and mark those that no fleet serves.
    for gateway in cluster.gateways() {
        let name = gateway.full_name();
        let verdict = outcome.gateways.choices.verdict(&name);
        if !is_excluded(&name, &outcome.gateways) {
            statuses.add_gateway(gateway, &sets.remove(&gateway.key).unwrap_or_default());
        } else if verdict.is_of_other_class() && was_not_chosen(gateway) {
            // Leave this status alone. The fleet that serves the Gateway's class has written it,
            // and would restore it.
            continue;
        } else if is_unclaimed(gateway, &outcome.gateways)
            && let Some(condition) = exclusion_condition(verdict)
        {
            let conditions = [("Accepted", condition.clone()), ("Programmed", condition)];

            let Some(mut patch) = conditions_patch(gateway, &conditions, now) else { continue };
            if !gateway.status.listeners.is_empty() {
                patch.status["listeners"] = json!([]);
                patch.status["addresses"] = json!([]);
            }
            statuses.patches.push(patch);
        }
    }
}

impl GatewayStatuses<'_> {
    fn add_gateway(&mut self, gateway: &Gateway, sets: &[&ListenerSet]) {
        let choices = &self.context.outcome.gateways.choices;
        let verdict = choices.verdict(&gateway.full_name());
        let refusal = verdict.refusal().cloned();
        let reached = refusal.clone().unwrap_or_else(|| self.reachability(&gateway.full_name()));

        // Write the statuses of the ListenerSets, and count the accepted ones.
        let mut attached = 0;
        for set in sets {
            let is_accepted = self.add_set(set, &reached);
            attached += usize::from(is_accepted);
        }

        // Derive the Gateway's conditions from its own listeners and its reachability.
        let context = &self.context;
        let own = self.listeners.of_owner(gateway);
        let accepted =
            refusal.unwrap_or_else(|| acceptance(own, |it| context.acceptance(it).holds));
        let programmed = match (accepted.holds, reached.holds) {
            (false, _) => programmed(&[&accepted]),
            (true, false) => reached.clone(),
            (true, true) => self.pending_secret(own).unwrap_or(reached.clone()),
        };

        let ours = [
            ("Accepted", Some(accepted)),
            ("Programmed", Some(programmed)),
            (SHARED_ADDRESS, shared_address(verdict.place)),
        ];

        // Patch the status if anything differs.
        let held = &gateway.status;
        let conditions = context.conditions(gateway, &held.conditions, &ours);
        let listeners = Vec::from_iter(own.iter().map(|it| context.status(*it, &reached)));
        let mut status = json!({ "conditions": conditions, "listeners": listeners });
        let has_other_sets = attached != held.attached_listener_sets;
        if has_other_sets || choices.has_gateway_services {
            status["attachedListenerSets"] = json!(attached);
        }

        if has_other_sets || conditions != held.conditions || listeners != held.listeners {
            self.patches.push(Patch::of(gateway, status));
        }
    }

    /// Adds the status patch for a ListenerSet, and returns whether the ListenerSet is accepted.
    /// `reached` is the reachability of its Gateway.
    fn add_set(&mut self, set: &ListenerSet, reached: &RouteCondition) -> bool {
        let context = &self.context;
        let own = self.listeners.of_owner(set);
        let is_valid = |one: GatewayListener<'_>| {
            let references = context.references(one);
            context.acceptance(one).holds && (references.holds || references.reason == PENDING)
        };

        let accepted = match own {
            [] => RouteCondition::fails(
                "NotAllowed",
                "the Gateway's allowedListeners does not allow this ListenerSet",
            ),
            _ => acceptance(own, is_valid),
        };
        let is_accepted = accepted.holds;
        let programmed = if is_accepted {
            self.pending_secret(own).unwrap_or_else(|| programmed(&[reached]))
        } else {
            accepted.clone()
        };

        let ours = [("Accepted", Some(accepted)), ("Programmed", Some(programmed))];
        let conditions = context.conditions(set, &set.status.conditions, &ours);
        let listeners = Vec::from_iter(own.iter().map(|it| context.status(*it, reached)));
        if conditions != set.status.conditions || listeners != set.status.listeners {
            let status = json!({ "conditions": conditions, "listeners": listeners });
            self.patches.push(Patch::of(set, status));
        }

        is_accepted
    }

    /// Returns a `Programmed` condition that shows whether clients can reach the rules of a Gateway
    /// at its address.
    fn reachability(&self, name: &str) -> RouteCondition {
        let outcome = self.context.outcome;
        if let Some(condition) = outcome.address_problem(name) {
            condition
        } else if self.is_active {
            RouteCondition::holds("Programmed")
        } else {
            RouteCondition::fails(PENDING, "the rules are not yet active on all connected nodes")
        }
    }

    fn pending_secret(&self, listeners: &[GatewayListener<'_>]) -> Option<RouteCondition> {
        listeners.iter().map(|it| self.context.references(*it)).find(|it| it.reason == PENDING)
    }
}

/// The condition `Accepted` of an object with these listeners.
fn acceptance(
    all: &[GatewayListener<'_>],
    is_valid: impl Fn(GatewayListener<'_>) -> bool,
) -> RouteCondition {
    let valid = all.iter().filter(|one| is_valid(**one)).count();
    if valid == all.len() {
        return RouteCondition::holds("Accepted");
    }
    let message = "one or more listeners are invalid; see the listener conditions".to_owned();
    RouteCondition { holds: valid > 0, reason: "ListenersNotValid", message }
}
