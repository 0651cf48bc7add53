//! Decides which Services are written and which are deleted. `writer` does the I/O.
//!
//! Invariant: no Service is deleted, and so loses its address, because an object cannot be read or is wrong.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::{Gateway, GatewayClass, Service};
use tradewind_import::kubernetes::{Cluster, Condition, Listeners};
use tradewind_model::moment::WallTime;

use super::assignment::{CONTAINER_PORT, OWNER_LABEL, UID_LABEL, ports, uid};
use super::leases::{self, Leases};
use super::settings::GatewayServices;
use crate::sync::kubernetes::gateway_choice::refusal;
use crate::sync::kubernetes::resources::object_path;

/// The annotations with the `NAMESPACE/NAME` of the Gateway, and with a hash of what `sync` has written.
const GATEWAY_ANNOTATION: &str = "tradewind.dev/gateway";
const DIGEST_ANNOTATION: &str = "tradewind.dev/digest";
const MAX_LABEL_BYTES: usize = 63;
const NO_PORT: &str = "the nodes have no spare port left, and a freed one rests for five minutes; \
                       raise sync.gatewayServices.ports in the chart, or --gateway-ports";

/// What has to change at the API server.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// The path of the nodes' Service and its patch, which must succeed before the `writes`.
    pub(crate) leases: Option<(String, Value)>,
    /// The path and the content of a Service, by the `NAMESPACE/NAME` of its Gateway.
    pub(crate) writes: BTreeMap<String, (String, Value)>,
    pub(crate) removals: Vec<Removal>,
    /// The Gateways that cannot get all their ports, with their condition `Programmed`.
    pub(crate) obstacles: BTreeMap<String, Condition>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Removal {
    pub(crate) path: String,
    /// The `NAMESPACE/NAME` and the uid of its Gateway, if that seems to be gone. It may only be so new
    /// that another replica has seen it first.
    pub(crate) missing: Option<(String, String)>,
}

impl GatewayServices {
    pub(crate) fn plan(&self, cluster: &Cluster, choices: &Choices, now: WallTime) -> Plan {
        let mut plan = Plan::default();
        if ["Gateway", "GatewayClass"].iter().any(|kind| cluster.unreadable.contains(kind)) {
            return plan;
        }
        let wanted = self.wanted_ports(cluster, choices);
        let (namespace, name) = (&self.template.namespace, &self.template.owner);
        let Some(owner) = cluster.find::<Service>(namespace, name) else {
            let why = format!("--gateway-services: there is no Service {namespace}/{name}");
            let obstacle = Condition::fails("AddressNotAssigned", why);
            plan.obstacles.extend(wanted.iter().map(|(it, _)| (it.full_name(), obstacle.clone())));
            return plan;
        };
        let stored = owner.annotation(leases::ANNOTATION).unwrap_or_default();
        let stored: Leases = serde_json::from_str(stored).unwrap_or_default();
        let holders = wanted.iter().flat_map(|(gateway, numbers)| {
            numbers.iter().map(|number| (uid(gateway).to_owned(), *number))
        });
        let mut leases = stored.clone();
        let assigned =
            leases.assign(&Vec::from_iter(holders), &self.holders(cluster), self.ports.count, now);
        if leases != stored {
            let metadata = json!({
                "resourceVersion": owner.metadata.resource_version,
                "annotations": { leases::ANNOTATION: json!(leases).to_string() },
            });
            plan.leases = Some((object_path(&owner.key), json!({ "metadata": metadata })));
        }
        for (gateway, numbers) in wanted {
            let with_index =
                |it: &u16| Some((*it, *assigned.get(&(uid(gateway).to_owned(), *it))?));
            let ports = BTreeMap::from_iter(numbers.iter().filter_map(with_index));
            if ports.len() < numbers.len() {
                plan.obstacles
                    .insert(gateway.full_name(), Condition::fails("NoResources", NO_PORT));
            }
            let write = self.write(gateway, &ports, owner, cluster);
            plan.writes.extend(write.map(|write| (gateway.full_name(), write)));
        }
        plan.removals = self.removals(cluster, choices);
        plan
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
        by_name.retain(|name, (gateway, _)| {
            choices.own_addresses.contains(name) && refusal(gateway, choices).is_none()
        });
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

    /// The path and the content of a Gateway's Service, unless that is up to date.
    fn write(
        &self,
        gateway: &Gateway,
        assigned: &BTreeMap<u16, usize>,
        owner: &Service,
        cluster: &Cluster,
    ) -> Option<(String, Value)> {
        let mut service = self.service(gateway, assigned, owner);
        let digest = &blake3::hash(service.to_string().as_bytes()).to_hex()[..16];
        service["metadata"]["annotations"][DIGEST_ANNOTATION] = json!(digest);
        if let Some(held) = self.service_of(gateway, cluster) {
            let has =
                |(number, index): (&u16, &usize)| ports(held).any(|it| it == (*number, *index));
            let is_current = held.annotation(DIGEST_ANNOTATION) == Some(digest);
            if is_current && assigned.iter().all(has) || held.metadata.deletion_timestamp.is_some()
            {
                return None;
            }
            service["metadata"]["resourceVersion"] = json!(held.metadata.resource_version);
        }
        let key = ("Service".to_owned(), owner.namespace().to_owned(), self.service_name(gateway));
        (!assigned.is_empty()).then(|| (object_path(&key), service))
    }

    fn service(
        &self,
        gateway: &Gateway,
        assigned: &BTreeMap<u16, usize>,
        owner: &Service,
    ) -> Value {
        let infrastructure = &gateway.spec.infrastructure;
        let mut labels = json!(*infrastructure.labels);
        labels[OWNER_LABEL] = json!(owner.name());
        labels[UID_LABEL] = json!(uid(gateway));
        if gateway.name().len() <= MAX_LABEL_BYTES {
            labels["gateway.networking.k8s.io/gateway-name"] = json!(gateway.name());
        }
        let mut annotations = self.template.annotations.clone();
        annotations.extend(BTreeMap::clone(&infrastructure.annotations));
        annotations.insert(GATEWAY_ANNOTATION.to_owned(), gateway.full_name());
        let port = |(number, index)| {
            let (name, target) = (format!("port-{number}"), format!("{CONTAINER_PORT}{index}"));
            json!({ "name": name, "protocol": "TCP", "port": number, "targetPort": target })
        };
        let mut spec = json!(self.template.spec);
        spec["ports"] = assigned.iter().map(port).collect();
        // With `externalIPs`, the owner of a Gateway could take the cluster's traffic to any address.
        if let Some(address) = gateway.spec.addresses.iter().find(|it| !it.value.is_empty())
            && spec["type"] == "LoadBalancer"
        {
            spec["loadBalancerIP"] = json!(address.value);
        }
        let metadata = json!({
            "name": self.service_name(gateway),
            "namespace": owner.namespace(),
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": [
                { "apiVersion": "v1", "kind": "Service", "name": owner.name(), "uid": owner.metadata.uid },
            ],
        });
        json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec })
    }

    fn removals(&self, cluster: &Cluster, choices: &Choices) -> Vec<Removal> {
        let gateways = BTreeMap::from_iter(cluster.all::<Gateway>().map(|it| (uid(it), it)));
        let keeps_service = |gateway: &Gateway| {
            choices.own_addresses.contains(&gateway.full_name())
                || cluster
                    .find::<GatewayClass>("default", &gateway.spec.gateway_class_name)
                    .is_none()
        };
        let removal = |(uid, service): (&str, &Service)| {
            let missing = match gateways.get(uid) {
                _ if service.metadata.deletion_timestamp.is_some() => return None,
                Some(gateway) if keeps_service(gateway) => return None,
                Some(_) => None,
                None => Some((service.annotation(GATEWAY_ANNOTATION)?.to_owned(), uid.to_owned())),
            };
            Some(Removal { path: object_path(&service.key), missing })
        };
        self.existing(cluster).into_iter().filter_map(removal).collect()
    }
}
