//! Derives from the existing Services which spare port of the nodes is assigned to each port of a
//! Gateway.

use std::collections::BTreeMap;

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::{Gateway, Service};
use tradewind_import::kubernetes::api::service::{PortReference, ServicePort};

use super::leases::Leases;
use super::settings::GatewayServices;

/// The label of a Gateway's Service that holds the name of the nodes' Service.
pub(super) const OWNER_LABEL: &str = "tradewind.dev/gateway-of";
/// The label of a Gateway's Service that holds the UID of the Gateway.
pub(super) const UID_LABEL: &str = "tradewind.dev/gateway-uid";
/// The prefix of the names of the nodes' spare `containerPort`s, such as `gateway-3`. Services
/// refer to ports by name, so that a pod that lacks the port does not become an endpoint.
pub(super) const CONTAINER_PORT_PREFIX: &str = "gateway-";

/// The user of a spare port of the nodes: the UID of a Gateway, and one of its listener ports.
pub(super) type Holder = (String, u16);
/// The index of the spare port for each port of a Gateway.
pub(super) type Ports = BTreeMap<u16, usize>;

impl GatewayServices {
    /// The Services that `sync` has made, each with the uid of its Gateway.
    pub(super) fn existing<'a>(&self, cluster: &'a Cluster) -> Vec<(&'a str, &'a Service)> {
        let all = cluster.in_namespace::<Service>(&self.template.namespace);
        let own = all.filter(|it| it.label(OWNER_LABEL) == Some(&self.template.owner));
        let mut found = Vec::from_iter(own.filter_map(|it| Some((it.label(UID_LABEL)?, it))));
        found.sort_by_key(|(_, service)| &service.metadata.creation_timestamp);
        found
    }

    /// Returns each spare port that a Service targets, with its holder, from the oldest Service to
    /// the newest.
    fn claims(&self, cluster: &Cluster) -> Vec<(usize, Holder)> {
        let mut claims = Vec::new();
        for (uid, service) in self.existing(cluster) {
            for (number, index) in ports(service).filter(|(_, index)| *index < self.ports.count) {
                claims.push((index, (uid.to_owned(), number)));
            }
        }
        claims
    }

    /// Returns the leases, and the spare ports that are in use because their holder's Service
    /// targets them.
    pub(super) fn leases(&self, cluster: &Cluster) -> (Leases, BTreeMap<usize, Holder>) {
        let claims = self.claims(cluster);
        let mut leases = self.nodes_service(cluster).map(Leases::of).unwrap_or_default();
        if let Some(anchor) = self.anchor(cluster) {
            leases.restore(Leases::of(anchor), &claims);
        }

        let mut in_use = BTreeMap::new();
        for (index, holder) in claims {
            if leases.allows(index, &holder) {
                in_use.entry(index).or_insert(holder);
            }
        }
        (leases, in_use)
    }

    /// Adds the spare ports that are in use to `choices.mapped_listeners`, for each Gateway with
    /// its own address.
    pub(crate) fn map_listeners(&self, cluster: &Cluster, choices: &mut Choices) {
        let mut names =
            BTreeMap::from_iter(cluster.gateways().map(|it| (it.uid(), it.full_name())));
        names.retain(|_, name| choices.verdict(name).has_own_address());

        let (_, in_use) = self.leases(cluster);
        for (index, (uid, number)) in in_use {
            if let Some(name) = names.get(uid.as_str()) {
                let port = Some(self.ports.name(index));
                choices.mapped_listeners.insert((name.clone(), number), port);
            }
        }
    }

    /// Returns the name of a Gateway's Service. The name depends on the UID, because a Gateway that
    /// is created again may be private this time, and so needs a new Service.
    pub(super) fn service_name(&self, gateway: &Gateway) -> String {
        let start: String = gateway.name().replace('.', "-").chars().take(40).collect();
        let hash = blake3::hash(format!("{} {}", self.template.owner, gateway.uid()).as_bytes());
        format!("gateway-{start}-{}", &hash.to_hex()[..10])
    }

    pub(crate) fn service_of<'a>(
        &self,
        gateway: &Gateway,
        cluster: &'a Cluster,
    ) -> Option<&'a Service> {
        cluster.find(&self.template.namespace, &self.service_name(gateway))
    }
}

/// Returns each port number of a Service with the index of the spare port that it targets.
pub(super) fn ports(service: &Service) -> impl Iterator<Item = (u16, usize)> {
    service.spec.ports.iter().filter_map(spare_port)
}

/// Returns the port number and the index of its target, or `None` if the target is not a spare
/// port.
pub(super) fn spare_port(port: &ServicePort) -> Option<(u16, usize)> {
    let PortReference::Name(target) = &port.target_port else { return None };
    if !port.is_tcp() {
        return None;
    }
    Some((port.port?.try_into().ok()?, target.strip_prefix(CONTAINER_PORT_PREFIX)?.parse().ok()?))
}
