//! The listeners of each Gateway: its own, and those of its ListenerSets (GEP-1713).
//!
//! Invariant: a ListenerSet takes no port and no host name from the Gateway, or from an older ListenerSet.

use std::collections::{BTreeMap, BTreeSet};

use super::api::checked::Checked;
use super::api::gateway::Listener;
use super::api::object::{Gateway, Key, ListenerSet, Object};
use super::cluster::Cluster;
use super::selectors::admits;
use crate::host_patterns::covering;

/// A listener, with its Gateway and the object that declares it.
#[derive(Clone, Copy)]
pub struct GatewayListener<'a> {
    pub gateway: &'a Gateway,
    /// The Gateway or ListenerSet that declares the listener.
    pub owner: &'a Object,
    pub spec: &'a Checked<Listener>,
    /// The status reason if the listener conflicts with an earlier listener over a port or a host
    /// name.
    pub conflict: Option<&'static str>,
}

/// The listeners of all Gateways of this controller.
#[derive(Default)]
pub struct Listeners<'a> {
    by_owner: BTreeMap<&'a Key, Vec<GatewayListener<'a>>>,
    /// How each port is used, keyed by the Gateway and the port number.
    ports: BTreeMap<(&'a Key, Option<u64>), PortUse<'a>>,
}

/// The protocol of a port, and the host patterns of its listeners.
type PortUse<'a> = (&'a str, BTreeSet<String>);

impl<'a> Listeners<'a> {
    pub fn of(cluster: &'a Cluster) -> Listeners<'a> {
        let mut all = Listeners::default();
        for gateway in cluster.gateways() {
            for spec in &gateway.spec.listeners {
                all.add(gateway, gateway, spec);
            }
        }

        let mut sets: Vec<&ListenerSet> = cluster.all().collect();
        sets.sort_by_key(|set| &set.metadata.creation_timestamp);
        for set in sets {
            if let Some(gateway) = gateway_of(set, cluster).filter(|it| allows(it, set, cluster)) {
                for spec in &set.spec.listeners {
                    all.add(gateway, set, spec);
                }
            }
        }

        all
    }

    fn add(&mut self, gateway: &'a Gateway, owner: &'a Object, spec: &'a Checked<Listener>) {
        let mut conflict = None;
        if !spec.route_kinds().is_empty() {
            let port = self.ports.entry((&gateway.key, spec.port));
            let (protocol, hosts) = port.or_insert((spec.outer_protocol(), BTreeSet::new()));
            if *protocol != spec.outer_protocol() {
                conflict = Some("ProtocolConflict");
            } else if !hosts.insert(spec.host().unwrap_or_default()) {
                conflict = Some("HostnameConflict");
            }
        }

        // Report no conflict among the Gateway's own listeners. The ages of their routes decide
        // which route gets a request.
        if owner.key == gateway.key {
            conflict = None;
        }

        let listener = GatewayListener { gateway, owner, spec, conflict };
        self.by_owner.entry(&owner.key).or_default().push(listener);
    }

    /// Returns all listeners that have no conflict.
    pub fn all(&self) -> impl Iterator<Item = GatewayListener<'a>> {
        self.by_owner.values().flatten().copied().filter(|it| it.conflict.is_none())
    }

    /// Returns the listeners of a Gateway or a ListenerSet. The list is empty for a ListenerSet
    /// that its Gateway does not allow.
    pub fn of_owner(&self, owner: &Object) -> &[GatewayListener<'a>] {
        self.by_owner.get(&owner.key).map_or(&[], Vec::as_slice)
    }

    /// Whether a more specific listener at the same port gets all requests for a host pattern.
    pub(super) fn is_taken(&self, host: &str, from: GatewayListener<'_>) -> bool {
        let Some((_, hosts)) = self.ports.get(&(&from.gateway.key, from.spec.port)) else {
            return false;
        };
        let own = from.spec.host().unwrap_or_default();
        covering(host).iter().take_while(|it| **it != own).any(|it| hosts.contains(it))
    }

    /// The host patterns of all listeners at the same port.
    pub(super) fn hosts_beside(&self, one: GatewayListener<'a>) -> impl Iterator<Item = &String> {
        self.ports.get(&(&one.gateway.key, one.spec.port)).into_iter().flat_map(|(_, hosts)| hosts)
    }
}

/// Returns the parent of a ListenerSet if it is a Gateway of this controller.
pub fn gateway_of<'a>(set: &ListenerSet, cluster: &'a Cluster) -> Option<&'a Gateway> {
    let parent = &set.spec.parent_ref;
    let namespace = parent.namespace.as_deref().unwrap_or(set.namespace());
    let is_gateway = parent.kind.is_none() || parent.has_kind("Gateway");
    cluster.find(namespace, parent.name()).filter(|it| is_gateway && cluster.has_gateway(it))
}

fn allows(gateway: &Gateway, set: &ListenerSet, cluster: &Cluster) -> bool {
    let allowed = &gateway.spec.allowed_listeners;
    allowed.flaws.is_empty()
        && allowed.namespaces.from.is_some()
        && admits(&allowed.namespaces, gateway.namespace(), set.namespace(), cluster) == Some(true)
}
