//! The two objects that own the Services of Gateways, and that store their leases.
//!
//! Kubernetes deletes an object when all its owners are gone. One owner is the nodes' Service, which
//! operators sometimes have to replace. The other is the anchor: a headless Service without ports or pods,
//! which `sync` creates. It is a Service because the role of `sync` can create nothing else.

use serde_json::{Value, json};
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::Service;

use super::assignment::OWNER_LABEL;
use super::change::ServiceChange;
use super::leases::{self, Leases};
use super::settings::GatewayServices;

/// The label of the anchor, with the name of the nodes' Service.
const ANCHOR_LABEL: &str = "tradewind.dev/anchor-of";

impl GatewayServices {
    pub(super) fn nodes_service<'a>(&self, cluster: &'a Cluster) -> Option<&'a Service> {
        cluster.find(&self.template.namespace, &self.template.owner)
    }

    pub(super) fn anchor<'a>(&self, cluster: &'a Cluster) -> Option<&'a Service> {
        cluster.find(&self.template.namespace, &self.anchor_name())
    }

    /// The owners that the Service of each Gateway should have.
    pub(super) fn owners<'a>(&self, cluster: &'a Cluster) -> Vec<&'a Service> {
        let both = self.nodes_service(cluster).into_iter().chain(self.anchor(cluster));
        both.filter(|it| !it.is_terminating()).collect()
    }

    /// Returns the change that creates the anchor or updates its leases and owners, or `None` if no
    /// change is needed.
    pub(super) fn anchor_change(
        &self,
        leases: &Leases,
        nodes: &Service,
        cluster: &Cluster,
    ) -> Option<ServiceChange> {
        let owners = self.owners_of_anchor(nodes, cluster);
        let annotations = json!({ leases::ANNOTATION: leases.to_annotation() });

        // Create the anchor once there are leases to keep.
        let Some(anchor) = self.anchor(cluster) else {
            if *leases == Leases::default() {
                return None;
            }

            let metadata = json!({
                "name": self.anchor_name(),
                "namespace": self.template.namespace,
                "labels": { ANCHOR_LABEL: self.template.owner },
                "annotations": annotations,
                "ownerReferences": references(&owners),
            });
            let spec = json!({ "clusterIP": "None", "ports": [] });
            let manifest = json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec });
            return Some(ServiceChange::apply(None, manifest));
        };

        // Update an existing anchor if it lacks an owner or has other leases.
        let mut metadata = json!({ "annotations": annotations });
        match with_owners(anchor, &owners) {
            Some(references) => metadata["ownerReferences"] = references,
            None if Leases::of(anchor) == *leases => return None,
            None => {}
        }
        Some(ServiceChange::merge(anchor, json!({ "metadata": metadata })))
    }

    /// Returns the owners of the anchor: the nodes' Service and their headless Services, such as
    /// the chart's Service for peers.
    ///
    /// Without a headless Service, the anchor gets no owner. If the nodes' Service were its only
    /// owner, replacing that Service would delete the anchor, just as uninstalling does.
    fn owners_of_anchor<'a>(&self, nodes: &'a Service, cluster: &'a Cluster) -> Vec<&'a Service> {
        let is_headless_sibling = |it: &&Service| {
            it.spec.cluster_ip == "None"
                && it.spec.selector.as_ref() == Some(self.template.selector())
                && it.key != nodes.key
                && it.label(OWNER_LABEL).is_none()
                && !it.is_terminating()
        };

        let all = cluster.in_namespace::<Service>(&self.template.namespace);
        let mut owners: Vec<&Service> = all.filter(is_headless_sibling).collect();
        if !owners.is_empty() {
            owners.push(nodes);
        }
        owners
    }

    fn anchor_name(&self) -> String {
        let start: String = self.template.owner.chars().take(40).collect();
        let hash = blake3::hash(self.template.owner.as_bytes());
        format!("{start}-anchor-{}", &hash.to_hex()[..6])
    }
}

/// The value of `ownerReferences` for these owners.
pub(super) fn references(owners: &[&Service]) -> Value {
    owners.iter().map(|owner| reference(owner)).collect()
}

/// Returns the `ownerReferences` of a Service with the missing `owners` added, or `None` if none is
/// missing.
pub(super) fn with_owners(service: &Service, owners: &[&Service]) -> Option<Value> {
    let held = &service.metadata.owner_references;
    let missing = owners.iter().filter(|owner| held.iter().all(|it| it["uid"] != owner.uid()));
    let all: Vec<Value> = held.iter().cloned().chain(missing.map(|it| reference(it))).collect();
    (all.len() > held.len()).then_some(Value::Array(all))
}

fn reference(owner: &Service) -> Value {
    json!({ "apiVersion": "v1", "kind": "Service", "name": owner.name(), "uid": owner.uid() })
}
