//! The conditions of Gateways and of their listeners.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tradewind_import::kubernetes::api::gateway::{Listener, RouteKind};
use tradewind_import::kubernetes::api::object::Gateway;
use tradewind_import::kubernetes::api::status::{ListenerStatus, StatusCondition};
use tradewind_import::kubernetes::{
    Cluster, Condition, GATEWAY_GROUP, Gateways, RouteState, Served, has_unknown_parameters,
};
use tradewind_import::translation::{Imported, SourceAtPort};

use super::certificates::SecretFaults;
use super::status::{Outcome, Patch, conditions_patch, merged};
use crate::sync::fallbacks::Refusal;

const NOT_CHOSEN_REASON: &str = "NotChosen";
/// The cause and the next step for a Gateway that no fleet serves.
pub(super) const NOT_CHOSEN: (&str, &str) = (
    "the Gateway is not served, because it may be private",
    "name each Gateway that the fleet serves with --gateway (sync.gateways in the chart)",
);

/// The condition of a listener at another port than 80 and 443 whose Gateway has, or has had, one
/// of those ports. It is how later processes know of a listener that has been removed.
const MAY_BE_PRIVATE: &str = "tradewind.dev/MayBePrivate";

/// The number of routes for each Gateway and name of a listener.
type AttachedRoutes<'a> = BTreeMap<(&'a str, &'a str), usize>;

struct Context<'a> {
    cluster: &'a Cluster,
    outcome: &'a Outcome,
    attached: AttachedRoutes<'a>,
    is_in_force: bool,
    now: &'a str,
}

pub(super) fn add_patches(
    cluster: &Cluster,
    outcome: &Outcome,
    is_in_force: bool,
    now: &str,
    patches: &mut Vec<Patch>,
) {
    let Outcome { gateways, routes, .. } = outcome;
    let context = Context { cluster, outcome, attached: attached_routes(routes), is_in_force, now };
    for gateway in cluster.gateways() {
        let name = gateway.full_name();
        if !is_left_out(&name, gateways) {
            patches.extend(context.gateway_patch(gateway));
        } else if is_unclaimed(gateway, gateways) {
            let conditions = [("Accepted", not_chosen()), ("Programmed", not_chosen())];
            patches.extend(conditions_patch(gateway, &conditions, now));
        }
    }
}

pub(super) fn not_chosen() -> Condition {
    Condition::fails(NOT_CHOSEN_REASON, format!("{}; {}", NOT_CHOSEN.0, NOT_CHOSEN.1))
}

/// Whether a `sync` has marked a Gateway as not chosen.
pub(super) fn was_not_chosen(gateway: &Gateway) -> bool {
    let of_listeners = gateway.status.listeners.iter().flat_map(|it| &it.conditions);
    gateway.status.conditions.iter().chain(of_listeners).any(|one| one.reason == NOT_CHOSEN_REASON)
}

/// Whether a `sync` has marked a listener of a Gateway as possibly private.
pub(super) fn has_private_mark(gateway: &Gateway) -> bool {
    gateway
        .status
        .listeners
        .iter()
        .flat_map(|it| &it.conditions)
        .any(|it| it.r#type == MAY_BE_PRIVATE)
}

/// Whether neither this fleet nor another one serves a Gateway. A fleet that does so writes the
/// status of its listeners.
pub(super) fn is_unclaimed(gateway: &Gateway, gateways: &Gateways) -> bool {
    is_left_out(&gateway.full_name(), gateways) && gateway.status.listeners.is_empty()
}

/// A Gateway without a supported listener needs no choice, and neither do mapped listeners.
fn is_left_out(name: &str, gateways: &Gateways) -> bool {
    gateways.names.contains(name) && !gateways.serves(name) && !gateways.choices.maps_gateway(name)
}

impl Context<'_> {
    fn gateway_patch(&self, gateway: &Gateway) -> Option<Patch> {
        let listeners = &gateway.spec.listeners;
        let refused = listeners.iter().filter(|it| !self.acceptance(gateway, it).holds).count();
        let accepted = if has_unknown_parameters(gateway) {
            Condition::fails("InvalidParameters", "the kind of parametersRef is not supported")
        } else if refused > 0 {
            let message = "see the conditions of the listeners".to_owned();
            Condition { holds: refused < listeners.len(), reason: "ListenersNotValid", message }
        } else {
            Condition::holds("Accepted")
        };
        let conditions = [
            ("Accepted", accepted.clone()),
            ("Programmed", self.programmed(gateway, &[&accepted])),
        ];
        let listeners = listeners.iter().map(|it| self.listener_status(gateway, it, &accepted));
        let (listeners, held) = (Vec::from_iter(listeners), &gateway.status);
        let conditions = merged(gateway, &held.conditions, &conditions, self.now);
        (conditions != held.conditions || listeners != held.listeners).then(|| {
            Patch::of(gateway, json!({ "conditions": conditions, "listeners": listeners }))
        })
    }

    fn listener_status(
        &self,
        gateway: &Gateway,
        listener: &Listener,
        of_gateway: &Condition,
    ) -> ListenerStatus {
        let accepted = self.acceptance(gateway, listener);
        let faults = self.outcome.secret_faults.as_ref();
        let secrets =
            faults.and_then(|faults| unresolved_secret(self.cluster, gateway, listener, faults));
        let secrets = secrets.unwrap_or_else(|| Condition::holds("ResolvedRefs"));
        let programmed = self.programmed(gateway, &[of_gateway, &accepted, &secrets]);
        let choices = &self.outcome.gateways.choices;
        let kinds = supported_kinds(listener, choices.route_kinds(gateway, listener));
        let resolved = if kinds.len() < listener.allowed_routes.kinds.len() {
            Condition::fails(
                "InvalidRouteKinds",
                "the listener does not support one of these kinds",
            )
        } else {
            secrets
        };
        let name = listener.name.clone().unwrap_or_default();
        let held = gateway.status.listeners.iter().find(|held| held.name == name);
        let mut conditions =
            vec![("Accepted", accepted), ("ResolvedRefs", resolved), ("Programmed", programmed)];
        let is_mixed = choices.mixed_gateways.contains(&gateway.full_name());
        let may_be_private = is_mixed && listener.is_supported() && !listener.has_default_port();
        if may_be_private {
            let message =
                "this port takes new routes only if --listener-port or --map-listener names it"
                    .to_owned();
            let mark = Condition { holds: true, reason: "BesideDefaultPort", message };
            conditions.push((MAY_BE_PRIVATE, mark));
        }
        let held = held.map_or(&[][..], |it| &it.conditions);
        let mut conditions = merged(gateway, held, &conditions, self.now);
        conditions.retain(|one| may_be_private || one.r#type != MAY_BE_PRIVATE);
        let attached_routes = self.routes(gateway, listener);
        ListenerStatus { name, supported_kinds: kinds, attached_routes, conditions }
    }

    fn acceptance(&self, gateway: &Gateway, listener: &Listener) -> Condition {
        let gateways = &self.outcome.gateways;
        if gateways.choices.route_kinds(gateway, listener).is_empty() {
            return Condition::fails(
                "UnsupportedProtocol",
                "rules are for HTTP, HTTPS and TLS passthrough; TCP and TLS in the mode Terminate \
                 need a named port in --map-listener of sync",
            );
        }
        let mapping = gateways.choices.mapping(gateway, listener);
        if mapping.is_none() && !gateways.serves(&gateway.full_name()) {
            return not_chosen();
        }
        if let Some(why) = mapping.and_then(|port| self.port_refusal(port.as_ref()?)) {
            return Condition::fails("PortUnavailable", why);
        }
        if !gateways.serves_port(listener, gateway, self.cluster)
            && self.routes(gateway, listener) == 0
        {
            return Condition::fails(
                "PortUnavailable",
                "this port is not a --listener-port of sync, or needs --map-listener",
            );
        }
        Condition::holds("Accepted")
    }

    /// Why no rule of a named port could be written, if that is so.
    fn port_refusal(&self, port: &String) -> Option<String> {
        let Outcome { import, refused, .. } = self.outcome;
        let is_here = |(_, own): &SourceAtPort| own.as_ref() == Some(port);
        let (_, first) = refused.iter().find(|(key, _)| is_here(key))?;
        let mut sources = import.rules.iter().map(Imported::source_at_port).filter(is_here);
        let is_unused = sources.all(|key| refused.get(&key).is_some_and(Refusal::is_left_out));
        is_unused.then(|| format!("each rule for the port {port} was refused: {first}"))
    }

    fn programmed(&self, gateway: &Gateway, required: &[&Condition]) -> Condition {
        // A replica that sees the nodes a moment later must not take the condition back.
        let is_current =
            |it: &StatusCondition| it.observed_generation == gateway.metadata.generation;
        let was_programmed =
            gateway.status.conditions.iter().any(|it| it.is_true("Programmed") && is_current(it));
        match required.iter().find(|condition| !condition.holds) {
            Some(unmet) => Condition::fails("Invalid", &unmet.message),
            None if self.is_in_force || was_programmed => Condition::holds("Programmed"),
            None => Condition::fails("Pending", "not all connected nodes have the rules in force"),
        }
    }

    fn routes(&self, gateway: &Gateway, listener: &Listener) -> usize {
        let name = listener.name.as_deref().unwrap_or_default();
        self.attached.get(&(gateway.full_name().as_str(), name)).copied().unwrap_or_default()
    }
}

fn supported_kinds(listener: &Listener, kinds: &[&str]) -> Vec<RouteKind> {
    let wanted = &listener.allowed_routes.kinds;
    let is_wanted = |kind: &&str| {
        let names_it = |it: &RouteKind| {
            it.kind == *kind && it.group.as_ref().is_none_or(|it| it == GATEWAY_GROUP)
        };
        wanted.is_empty() || wanted.iter().any(names_it)
    };
    kinds
        .iter()
        .copied()
        .filter(is_wanted)
        .map(|kind| RouteKind { group: Some(GATEWAY_GROUP.to_owned()), kind: kind.to_owned() })
        .collect()
}

/// Why a listener cannot use one of its certificates.
fn unresolved_secret(
    cluster: &Cluster,
    gateway: &Gateway,
    listener: &Listener,
    faults: &SecretFaults,
) -> Option<Condition> {
    let mut secrets = Served::secrets_of_listener(cluster, gateway, listener).into_iter();
    secrets.find_map(|secret| match secret {
        Err(condition) => Some(condition),
        Ok(secret) => {
            let message = faults.get(&secret)?.clone();
            Some(Condition::fails("InvalidCertificateRef", message))
        }
    })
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
