//! The status of a listener, in a Gateway or in a ListenerSet.
//!
//! Invariant: with `--secrets`, no listener becomes `Programmed` before nodes have its certificates.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::kubernetes::api::gateway::{Listener, RouteKind};
use tradewind_import::kubernetes::api::object::{Key, Object};
use tradewind_import::kubernetes::api::status::{ListenerStatus, StatusCondition};
use tradewind_import::kubernetes::{
    Cluster, GATEWAY_GROUP, GatewayListener, RouteCondition, ServedObjects, client_authorities,
};

use super::gateway_choice::{MAY_BE_PRIVATE, not_chosen};
use super::outcome::SyncOutcome;
use super::patch::merged;

/// The reason of a condition that is only waiting for work in progress.
pub(super) const PENDING: &str = "Pending";
const CONFLICTED: &str = "Conflicted";

/// The inputs from which the statuses of all listeners are computed.
pub(super) struct ListenerStatusContext<'a> {
    cluster: &'a Cluster,
    pub(super) outcome: &'a SyncOutcome,
    /// The number of routes attached to each listener, keyed by the listener's owner and name.
    attached: BTreeMap<&'a (Key, String), usize>,
    pub(super) now: &'a str,
}

impl<'a> ListenerStatusContext<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        outcome: &'a SyncOutcome,
        now: &'a str,
    ) -> ListenerStatusContext<'a> {
        let mut attached = BTreeMap::new();
        for route in &outcome.routes {
            for listener in BTreeSet::from_iter(route.parents.iter().flat_map(|it| &it.listeners)) {
                *attached.entry(listener).or_default() += 1;
            }
        }
        ListenerStatusContext { cluster, outcome, attached, now }
    }

    /// Computes the status of a listener. `of_gateway` shows whether clients can reach its Gateway.
    pub(super) fn status(
        &self,
        one: GatewayListener<'_>,
        of_gateway: &RouteCondition,
    ) -> ListenerStatus {
        let GatewayListener { gateway, owner, spec, conflict } = one;
        let choices = &self.outcome.gateways.choices;
        let name = spec.name.clone().unwrap_or_default();
        let held = owner.status.listeners.iter().find(|held| held.name == name);
        let held = held.map_or(&[][..], |it| &it.conditions);

        // Work out `Accepted`, `ResolvedRefs` and `Programmed`.
        let accepted = self.acceptance(one);
        let mut resolved = self.references(one);
        let mut programmed = match conflict {
            Some(_) => accepted.clone(),
            None => programmed(&[&accepted, &resolved, of_gateway]),
        };
        let is_own = choices.verdict(&gateway.full_name()).has_own_address();
        if programmed.holds && is_own && choices.mapping(gateway, spec).is_none() {
            programmed =
                RouteCondition::fails(PENDING, "the Service does not expose this port yet");
        }

        let kinds = supported_kinds(spec, choices.route_kinds(gateway, spec));
        if kinds.len() < spec.allowed_routes.kinds.len() {
            let message = "allowedRoutes contains a route kind that the listener does not support";
            resolved = RouteCondition::fails("InvalidRouteKinds", message);
        }

        // Add the conditions that appear only for a conflict, or for a port that may be private.
        let conflicted = conflict.map(|_| RouteCondition { holds: true, ..accepted.clone() });
        let is_mixed = choices.mixed_gateways.contains(&gateway.full_name()) && !is_own;
        let mark = (is_mixed && spec.is_supported() && !spec.has_default_port()).then(|| {
            let message = "new routes on this port require it to be listed in --listener-port or \
                           --map-listener";
            RouteCondition { holds: true, reason: "BesideDefaultPort", message: message.to_owned() }
        });

        let ours = [
            ("Accepted", Some(accepted)),
            ("ResolvedRefs", Some(resolved)),
            ("Programmed", Some(programmed)),
            (CONFLICTED, conflicted),
            (MAY_BE_PRIVATE, mark),
        ];
        let conditions = self.conditions(owner, held, &ours);
        ListenerStatus {
            name,
            supported_kinds: kinds,
            attached_routes: self.routes(one),
            conditions,
        }
    }

    /// Merges `ours` into the existing conditions in `held`. A `None` removes the condition of that
    /// type.
    ///
    /// A pending condition does not replace a true one. Otherwise a replica that has just started,
    /// or that sees the nodes a moment later, would revert the condition.
    pub(super) fn conditions(
        &self,
        object: &Object,
        held: &[StatusCondition],
        ours: &[(&str, Option<RouteCondition>)],
    ) -> Vec<StatusCondition> {
        let mut conditions = held.to_vec();
        for (kind, condition) in ours {
            let still_holds = |it: &StatusCondition| {
                it.is_true(kind) && it.observed_generation == object.metadata.generation
            };
            match condition {
                None => conditions.retain(|one| one.r#type != *kind),
                Some(new) if new.reason == PENDING && held.iter().any(still_holds) => {}
                Some(new) => {
                    conditions = merged(object, &conditions, &[(kind, new.clone())], self.now)
                }
            }
        }
        conditions
    }

    pub(super) fn acceptance(&self, one: GatewayListener<'_>) -> RouteCondition {
        let GatewayListener { gateway, spec, conflict, .. } = one;
        let gateways = &self.outcome.gateways;

        if let Some(reason) = conflict {
            let message = "the Gateway or an older ListenerSet already uses this port with a \
                           different protocol or an identical hostname";
            return RouteCondition::fails(reason, message);
        }

        // Check that the protocol is known, and can be served at this port.
        if spec.route_kinds().is_empty() {
            return RouteCondition::fails(
                "UnsupportedProtocol",
                "the protocol must be HTTP, HTTPS, TLS or TCP",
            );
        }
        if gateways.choices.route_kinds(gateway, spec).is_empty() {
            return RouteCondition::fails(
                if spec.terminates_tls() { "UnsupportedValue" } else { "UnsupportedProtocol" },
                "only HTTP, HTTPS and TLS passthrough are supported by default; TCP and TLS \
                 Terminate listeners require --gateway-services, or --map-listener with a named \
                 port",
            );
        }

        if let Some(refusal) = self.port_refusal(one) {
            return refusal;
        }
        match client_authorities(gateway, spec, self.cluster) {
            Ok(_) => RouteCondition::holds("Accepted"),
            Err(unresolved) => RouteCondition { reason: "NoValidCACertificate", ..unresolved },
        }
    }

    fn port_refusal(&self, one: GatewayListener<'_>) -> Option<RouteCondition> {
        let GatewayListener { gateway, spec, .. } = one;
        let gateways = &self.outcome.gateways;
        let name = gateway.full_name();

        let why = match gateways.choices.mapping(gateway, spec) {
            Some(port) => self.outcome.port_refusal(port.as_ref()?)?,
            None if gateways.choices.verdict(&name).has_own_address() => return None,
            None if !gateways.serves(&name) => return Some(not_chosen()),
            None if gateways.serves_port(spec, gateway, self.cluster) || self.routes(one) > 0 => {
                return None;
            }
            None => {
                "this port is not enabled; pass it to sync with --listener-port or --map-listener"
                    .to_owned()
            }
        };
        Some(RouteCondition::fails("PortUnavailable", why))
    }

    /// Returns the `ResolvedRefs` condition of a listener: whether its client CAs and its
    /// certificates can be used.
    pub(super) fn references(&self, one: GatewayListener<'_>) -> RouteCondition {
        let unresolved = client_authorities(one.gateway, one.spec, self.cluster).err();
        unresolved
            .or_else(|| self.secret_problem(one))
            .unwrap_or(RouteCondition::holds("ResolvedRefs"))
    }

    /// Returns the first problem with the TLS Secrets of an accepted listener.
    fn secret_problem(&self, listener: GatewayListener<'_>) -> Option<RouteCondition> {
        let checked = self.outcome.secrets.as_ref()?;
        if !self.acceptance(listener).holds {
            return None;
        }

        let secrets = ServedObjects::secrets_of_listener(self.cluster, listener);
        secrets.into_iter().find_map(|secret| match secret {
            Err(condition) => Some(condition),
            Ok(reference) if !checked.references.contains(&reference) => {
                Some(RouteCondition::fails(PENDING, "the listener's Secret has not been read yet"))
            }
            Ok(reference) => {
                let message = checked.faults.get(&reference.secret)?;
                Some(RouteCondition::fails("InvalidCertificateRef", message))
            }
        })
    }

    fn routes(&self, one: GatewayListener<'_>) -> usize {
        let key = (one.owner.key.clone(), one.spec.name.clone().unwrap_or_default());
        self.attached.get(&key).copied().unwrap_or_default()
    }
}

/// Returns a `Programmed` condition that holds only if all `required` conditions hold.
pub(super) fn programmed(required: &[&RouteCondition]) -> RouteCondition {
    match required.iter().filter(|it| !it.holds).min_by_key(|it| it.reason == PENDING) {
        None => RouteCondition::holds("Programmed"),
        Some(unmet) if unmet.reason == PENDING => RouteCondition::clone(unmet),
        Some(unmet) => RouteCondition::fails("Invalid", &unmet.message),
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
