//! Decides which Services are written and which are deleted. `writer` does the I/O.
//!
//! Invariant: an unreadable or invalid object never causes a Service to be deleted, which would
//! lose its address.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::{Gateway, Service};
use tradewind_import::kubernetes::{Cluster, Listeners, RouteCondition};
use tradewind_import::missing::Note;
use tradewind_model::moment::WallTime;

use super::assignment::{Holder, Ports, ports};
pub(crate) use super::change::ServiceChange;
use super::leases::{self, Leases};
use super::manifest::{GATEWAY_ANNOTATION, corrected_ports, is_fulfilled};
use super::owners::with_owners;
use super::settings::{GatewayServices, Template};
use crate::kubernetes::resources::object_path;

const NO_PORT: &str = "no free ports on the nodes (released ports become reusable after five \
                       minutes); increase sync.gatewayServices.ports in the chart, or \
                       --gateway-ports";

/// The changes to Services that have to be sent to the API server.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServicePlan {
    /// The update of the leases in the nodes' Service, which must succeed before any other change
    /// is sent.
    pub(crate) leases: Option<ServiceChange>,
    pub(crate) anchor: Option<ServiceChange>,
    /// The changes of Services, by the `NAMESPACE/NAME` of their Gateways.
    pub(crate) writes: BTreeMap<String, ServiceChange>,
    pub(crate) removals: Vec<Removal>,
    /// The Gateways that cannot get all their ports, with their condition `Programmed`.
    pub(crate) obstacles: BTreeMap<String, RouteCondition>,
    /// Warnings about Gateways whose Service works, but cannot be updated to match the template.
    pub(crate) notes: BTreeMap<String, Note>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Removal {
    pub(crate) path: String,
    pub(crate) uid: String,
    /// The `NAMESPACE/NAME` and UID of the Service's Gateway, if the Gateway seems to be deleted.
    /// The writer checks again, because the Gateway may be so new that only another replica has
    /// seen it.
    pub(crate) missing: Option<(String, String)>,
}

impl ServicePlan {
    pub(super) fn changes_nothing(&self) -> bool {
        self.leases.is_none()
            && self.anchor.is_none()
            && self.writes.is_empty()
            && self.removals.is_empty()
    }
}

impl GatewayServices {
    pub(crate) fn plan(&self, cluster: &Cluster, choices: &Choices, now: WallTime) -> ServicePlan {
        let mut plan = ServicePlan::default();
        if ["Gateway", "GatewayClass"].iter().any(|kind| cluster.unreadable.contains(kind)) {
            return plan;
        }

        let wanted = self.wanted_ports(cluster, choices);
        let Some(nodes) = self.nodes_service(cluster).filter(|it| !it.is_terminating()) else {
            plan.obstacles = self.waiting_for_nodes_service(&wanted, cluster);
            return plan;
        };

        // Lease a spare port for each listener port, and store the leases and their copy.
        let mut holders: Vec<Holder> = Vec::new();
        for (gateway, numbers) in &wanted {
            holders.extend(numbers.iter().map(|number| (gateway.uid().to_owned(), *number)));
        }
        let (mut leases, in_use) = self.leases(cluster);
        let assigned = leases.assign(&holders, &in_use, self.ports.count, now);
        if leases != Leases::of(nodes) {
            let metadata = json!({ "annotations": { leases::ANNOTATION: leases.to_annotation() } });
            plan.leases = Some(ServiceChange::merge(nodes, json!({ "metadata": metadata })));
        }
        plan.anchor = self.anchor_change(&leases, nodes, cluster);

        // Write the Service of each Gateway that has got ports.
        let mut updated = BTreeSet::new();
        for (gateway, numbers) in wanted {
            let name = gateway.full_name();
            let with_index =
                |it: &u16| Some((*it, *assigned.get(&(gateway.uid().to_owned(), *it))?));
            let ports = Ports::from_iter(numbers.iter().filter_map(with_index));

            if ports.len() < numbers.len() {
                plan.obstacles.insert(name.clone(), RouteCondition::fails("NoResources", NO_PORT));
            }
            if let Some(note) = self.service_of(gateway, cluster).and_then(|it| self.class_note(it))
            {
                plan.notes.insert(name.clone(), note);
            }

            if !ports.is_empty() {
                updated.insert(gateway.uid());
                plan.writes.extend(self.update(gateway, &ports, cluster).map(|it| (name, it)));
            }
        }

        // The remaining Services, such as those of refused Gateways, keep their ports.
        for gateway in cluster.all::<Gateway>().filter(|it| !updated.contains(it.uid())) {
            let change =
                self.maintain(gateway, &leases.of_gateway(gateway.uid()), cluster, choices);
            plan.writes.extend(change.map(|it| (gateway.full_name(), it)));
        }

        plan.removals = self.removals(cluster, choices);
        plan
    }

    /// Returns the `Programmed` condition of each Gateway whose Service needs a change while the
    /// nodes' Service, which stores the leases, is missing. All other Gateways keep working.
    fn waiting_for_nodes_service(
        &self,
        wanted: &[(&Gateway, BTreeSet<u16>)],
        cluster: &Cluster,
    ) -> BTreeMap<String, RouteCondition> {
        let Template { namespace, owner, .. } = &self.template;
        let why = format!("--gateway-services: Service {namespace}/{owner} not found");

        let mut obstacles = BTreeMap::new();
        for (gateway, numbers) in wanted {
            let held: Ports =
                self.service_of(gateway, cluster).into_iter().flat_map(ports).collect();
            if !held.keys().eq(numbers) || self.lacks_new_settings(gateway, cluster) {
                obstacles
                    .insert(gateway.full_name(), RouteCondition::fails("AddressNotAssigned", &why));
            }
        }
        obstacles
    }

    /// The valid Gateways with their own addresses, the oldest first, and the ports of their listeners.
    fn wanted_ports<'a>(
        &self,
        cluster: &'a Cluster,
        choices: &Choices,
    ) -> Vec<(&'a Gateway, BTreeSet<u16>)> {
        let mut by_name: BTreeMap<String, (&Gateway, BTreeSet<u16>)> = BTreeMap::new();
        for one in Listeners::of(cluster).all().filter(|it| !it.spec.route_kinds().is_empty()) {
            let entry = by_name.entry(one.gateway.full_name());
            let (_, numbers) = entry.or_insert((one.gateway, BTreeSet::new()));
            numbers.extend(one.spec.port.and_then(|port| u16::try_from(port).ok()));
        }
        by_name.retain(|name, _| choices.verdict(name).updates_service());

        let mut wanted = Vec::from_iter(by_name.into_values());
        wanted.sort_by_key(|(gateway, _)| &gateway.metadata.creation_timestamp);

        if cluster.hides_listener_sets() {
            for (gateway, numbers) in &mut wanted {
                let held = self.service_of(gateway, cluster).into_iter().flat_map(ports);
                numbers.extend(held.map(|(number, _)| number));
            }
        }
        wanted
    }

    /// The next change that the Service of a Gateway needs.
    fn update(
        &self,
        gateway: &Gateway,
        assigned: &Ports,
        cluster: &Cluster,
    ) -> Option<ServiceChange> {
        let manifest = self.manifest(gateway, assigned, cluster);
        let Some(held) = self.service_of(gateway, cluster) else {
            return Some(ServiceChange::apply(None, manifest));
        };

        // A repair comes first, because it succeeds even if the manifest is invalid.
        if let Some(repair) = self.repair(held, assigned, cluster) {
            return Some(repair);
        }
        if held.is_terminating() || is_fulfilled(held, &manifest) {
            return None;
        }
        Some(ServiceChange::apply(Some(held), manifest))
    }

    /// The next change for the Service of a Gateway that gets no new ports, but may still be served.
    fn maintain(
        &self,
        gateway: &Gateway,
        leased: &Ports,
        cluster: &Cluster,
        choices: &Choices,
    ) -> Option<ServiceChange> {
        let held = self.service_of(gateway, cluster).filter(|it| !it.is_terminating())?;
        if let Some(repair) = self.repair(held, leased, cluster) {
            return Some(repair);
        }

        if leased.is_empty() || !choices.verdict(&gateway.full_name()).has_own_address() {
            return None;
        }
        Some(ServiceChange::apply(Some(held), self.cautious_manifest(gateway, held, cluster)?))
    }

    /// Returns a change that adds the missing owners of a Service, or else corrects the ports that
    /// are not assigned to it.
    fn repair(&self, held: &Service, assigned: &Ports, cluster: &Cluster) -> Option<ServiceChange> {
        if held.is_terminating() {
            return None;
        }

        let patch = match with_owners(held, &self.owners(cluster)) {
            Some(owners) => json!({ "metadata": { "ownerReferences": owners } }),
            None => json!({ "spec": { "ports": corrected_ports(held, assigned)? } }),
        };
        Some(ServiceChange::merge(held, patch))
    }

    fn removals(&self, cluster: &Cluster, choices: &Choices) -> Vec<Removal> {
        let gateways = BTreeMap::from_iter(cluster.all::<Gateway>().map(|it| (it.uid(), it)));
        let keeps_service = |gateway: &Gateway| {
            choices.verdict(&gateway.full_name()).has_own_address()
                || cluster.class_of(gateway).is_none()
        };

        let mut removals = Vec::new();
        for (uid, service) in self.existing(cluster) {
            if service.is_terminating() {
                continue;
            }

            let missing = match gateways.get(uid) {
                Some(gateway) if keeps_service(gateway) => continue,
                Some(_) => None,
                None => {
                    let Some(name) = service.annotation(GATEWAY_ANNOTATION) else { continue };
                    Some((name.to_owned(), uid.to_owned()))
                }
            };
            removals.push(Removal {
                path: object_path(&service.key),
                uid: service.uid().to_owned(),
                missing,
            });
        }
        removals
    }
}
