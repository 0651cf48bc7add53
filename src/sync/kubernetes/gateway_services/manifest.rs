//! Builds the desired Service of a Gateway, and compares it with the existing Service.
//!
//! Only the fields that `sync` writes are compared, so the fields of other controllers are left
//! alone.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::{Gateway, Service};
use tradewind_import::kubernetes::api::service::ServicePort;
use tradewind_import::missing::Note;

use super::assignment::{CONTAINER_PORT_PREFIX, OWNER_LABEL, Ports, UID_LABEL, ports, spare_port};
use super::owners::references;
use super::settings::GatewayServices;
use super::source_ranges;

/// The annotation with the `NAMESPACE/NAME` of the Gateway.
pub(super) const GATEWAY_ANNOTATION: &str = "tradewind.dev/gateway";
/// The annotation with a hash of the manifest that `sync` has written. The hash reveals when a
/// field has been dropped from the manifest.
const DIGEST_ANNOTATION: &str = "tradewind.dev/digest";
/// The annotations with which MetalLB requests addresses. MetalLB refuses a Service that also has
/// `loadBalancerIP`.
const METALLB_ANNOTATIONS: [&str; 2] =
    ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs"];
/// The API server refuses every write that would change this field of a load balancer.
const CLASS_FIELD: &str = "loadBalancerClass";
const ADDRESS_FIELD: &str = "loadBalancerIP";
const MAX_LABEL_BYTES: usize = 63;

impl GatewayServices {
    /// Builds the manifest of a Gateway's Service with the `assigned` ports.
    pub(super) fn manifest(&self, gateway: &Gateway, assigned: &Ports, cluster: &Cluster) -> Value {
        let held = self.service_of(gateway, cluster);
        let infrastructure = &gateway.spec.infrastructure;

        // Combine the Gateway's labels and annotations with those of `sync` and the template.
        let mut labels = json!(*infrastructure.labels);
        labels[OWNER_LABEL] = json!(self.template.owner);
        labels[UID_LABEL] = json!(gateway.uid());
        if gateway.name().len() <= MAX_LABEL_BYTES {
            labels["gateway.networking.k8s.io/gateway-name"] = json!(gateway.name());
        }

        let mut annotations = self.template.annotations.clone();
        annotations.extend(BTreeMap::clone(&infrastructure.annotations));
        annotations.insert(GATEWAY_ANNOTATION.to_owned(), gateway.full_name());

        // Add the ports and the source ranges to the template's `spec`.
        let mut spec = self.template.spec.clone();
        let is_load_balancer = self.is_for_load_balancers();
        spec.insert(
            "ports".to_owned(),
            assigned.iter().map(|(number, index)| port(*number, *index)).collect(),
        );
        if let Ok(Some(ranges)) = self.template.source_ranges(gateway) {
            annotations.insert(source_ranges::ANNOTATION.to_owned(), ranges.join(","));
            spec.insert(source_ranges::FIELD.to_owned(), json!(ranges));
        }

        // Request the Gateway's address from the load balancer. `externalIPs` is not used, because
        // it would let the owner of a Gateway intercept the cluster's traffic to any address.
        if let Some(address) = gateway.spec.addresses.iter().find(|it| !it.value.is_empty())
            && is_load_balancer
            && !METALLB_ANNOTATIONS.iter().any(|key| annotations.contains_key(*key))
        {
            spec.insert(ADDRESS_FIELD.to_owned(), json!(address.value));
        }

        // Assemble and hash the manifest, and only then add the second owner. Existing Services
        // store a digest without that owner, and all replicas must compute the same digest, or they
        // would keep rewriting the Service.
        let metadata = json!({
            "name": self.service_name(gateway),
            "namespace": self.template.namespace,
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": references(self.nodes_service(cluster).as_slice()),
        });
        let mut service =
            json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec });
        let digest = blake3::hash(service.to_string().as_bytes()).to_hex();
        service["metadata"]["annotations"][DIGEST_ANNOTATION] = json!(digest[..16]);
        service["metadata"]["ownerReferences"] = references(&self.owners(cluster));

        // Keep the class of an existing load balancer, which cannot be changed.
        if let Some(held) = held
            && is_load_balancer
            && held.spec.r#type == "LoadBalancer"
        {
            match held.spec.rest.get(CLASS_FIELD) {
                Some(class) => spec.insert(CLASS_FIELD.to_owned(), class.clone()),
                None => spec.remove(CLASS_FIELD),
            };
            service["spec"] = Value::Object(spec);
        }
        service
    }

    /// Builds the manifest for the Service of a Gateway that is refused or has an unlisted class.
    /// Returns `None` if the Service is up to date.
    ///
    /// The Service keeps the settings that the Gateway has dropped, because a setting that made it
    /// private may have moved to parameters that `sync` cannot read.
    pub(super) fn cautious_manifest(
        &self,
        gateway: &Gateway,
        held: &Service,
        cluster: &Cluster,
    ) -> Option<Value> {
        // Start from the usual manifest, and keep the existing annotations and labels.
        let mut service = self.manifest(gateway, &ports(held).collect(), cluster);
        let metadata = &mut service["metadata"];
        for (key, value) in held.metadata.annotations.iter() {
            if !gateway.spec.infrastructure.annotations.contains_key(key) {
                metadata["annotations"][key] = value.clone();
            }
        }
        for (key, value) in held.metadata.labels.iter() {
            if metadata["labels"].get(key).is_none() {
                metadata["labels"][key] = json!(value);
            }
        }

        // Keep the address that the Service has requested so far.
        let spec = service["spec"].as_object_mut()?;
        match held.spec.rest.get(ADDRESS_FIELD) {
            Some(address) => spec.insert(ADDRESS_FIELD.to_owned(), address.clone()),
            None => spec.remove(ADDRESS_FIELD),
        };

        // Keep the source ranges if the Gateway's own are now missing or invalid.
        let has_lost_ranges = match self.template.source_ranges(gateway) {
            Ok(ranges) => ranges.is_none() && held.annotation(source_ranges::ANNOTATION).is_some(),
            Err(_) => true,
        };
        if has_lost_ranges && let Some(ranges) = self.template.remaining_ranges(held) {
            service["metadata"]["annotations"][source_ranges::ANNOTATION] = json!(ranges.join(","));
            service["spec"][source_ranges::FIELD] = json!(ranges);
        }

        if is_fulfilled(held, &service) {
            return None;
        }
        // No other manifest has this digest, so the Service is written again once the Gateway is accepted.
        service["metadata"]["annotations"][DIGEST_ANNOTATION] = json!("cautious");
        Some(service)
    }

    /// Whether `sync` has yet to write annotations or source ranges to the existing Service of a
    /// Gateway.
    ///
    /// A Service with the current digest is up to date even if a value differs. An admission
    /// webhook may have replaced that value, which would then never match.
    pub(crate) fn lacks_new_settings(&self, gateway: &Gateway, cluster: &Cluster) -> bool {
        let Some(held) = self.service_of(gateway, cluster) else { return false };
        let wanted = self.manifest(gateway, &ports(held).collect(), cluster);

        let mut annotations =
            wanted["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
        let digest = annotations.remove(DIGEST_ANNOTATION);
        if held.metadata.annotations.get(DIGEST_ANNOTATION) == digest.as_ref() {
            return false;
        }

        let ranges = json!({ source_ranges::FIELD: wanted["spec"][source_ranges::FIELD] });
        !has_fields(&json!(*held.metadata.annotations), &json!(annotations))
            || !has_fields(&json!(held.spec.rest), &ranges)
    }

    /// Returns a warning if the `loadBalancerClass` of a Service differs from the template, since
    /// that field cannot be changed.
    pub(super) fn class_note(&self, held: &Service) -> Option<Note> {
        let wanted = self.template.spec.get(CLASS_FIELD)?;
        if held.spec.r#type != "LoadBalancer" || held.spec.rest.get(CLASS_FIELD) == Some(wanted) {
            return None;
        }
        Some(Note::fault(
            format!(
                "the {CLASS_FIELD} of the Gateway's existing Service cannot be changed to {wanted}"
            ),
            "delete the Service so that sync recreates it; this may change the Gateway's address",
        ))
    }

    fn is_for_load_balancers(&self) -> bool {
        self.template.spec.get("type").is_some_and(|it| it == "LoadBalancer")
    }
}

/// Whether a Service has all labels, annotations and fields of its manifest.
pub(super) fn is_fulfilled(held: &Service, manifest: &Value) -> bool {
    let mut spec = json!(*held.spec);
    // The selector must match exactly, because an extra label selects different pods. Extra ports
    // belong to other controllers, and are ignored.
    let has_selector = spec["selector"] == manifest["spec"]["selector"];
    let mut own_ports =
        Vec::from_iter(held.spec.ports.iter().filter(|it| spare_port(it).is_some()));
    own_ports.sort_by_key(|it| it.port);
    spec["ports"] = json!(own_ports);

    has_selector
        && has_fields(&spec, &manifest["spec"])
        && has_fields(&json!(held.metadata.labels), &manifest["metadata"]["labels"])
        && has_fields(&json!(*held.metadata.annotations), &manifest["metadata"]["annotations"])
}

/// Returns the corrected port list of a Service, or `None` if no port conflicts with `assigned`.
/// The list is sent as a merge patch, because server-side apply cannot remove a port that another
/// manager has written.
pub(super) fn corrected_ports(held: &Service, assigned: &Ports) -> Option<Value> {
    let is_stray = |it: &ServicePort| match spare_port(it) {
        Some((number, index)) => assigned.get(&number) != Some(&index),
        None => {
            assigned.keys().any(|number| it.name == port_name(*number) || has_number(it, *number))
        }
    };
    if assigned.is_empty() || !held.spec.ports.iter().any(is_stray) {
        return None;
    }

    let kept = held.spec.ports.iter().filter(|it| !is_stray(it));
    let mut all: Vec<Value> = kept.map(|it| json!(it)).collect();
    for (number, index) in assigned {
        if !ports(held).any(|it| it == (*number, *index)) {
            all.push(port(*number, *index));
        }
    }
    Some(Value::Array(all))
}

fn has_number(port: &ServicePort, number: u16) -> bool {
    port.is_tcp() && port.port == Some(number.into())
}

fn port(number: u16, index: usize) -> Value {
    let target = format!("{CONTAINER_PORT_PREFIX}{index}");
    json!({ "name": port_name(number), "protocol": "TCP", "port": number, "targetPort": target })
}

fn port_name(number: u16) -> String {
    format!("port-{number}")
}

/// Whether `held` contains every field of `wanted`. The two need not be equal, because the API
/// server adds defaults and omits empty fields.
fn has_fields(held: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Null => true,
        Value::Object(fields) => fields.iter().all(|(key, value)| has_fields(&held[key], value)),
        Value::Array(items) => {
            let held = held.as_array().map_or(&[][..], Vec::as_slice);
            held.len() == items.len()
                && held.iter().zip(items).all(|(held, item)| has_fields(held, item))
        }
        Value::Bool(false) => held != true,
        _ => held == wanted,
    }
}
