//! The addresses in the status of Ingresses and Gateways, which Argo CD and external-dns wait for.
//!
//! Invariant: only addresses that a `sync` has written are removed. The API server records the
//! manager of each field, so this also works after a restart.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};
use tradewind_import::kubernetes::api::object::{Key, Object, Service};
use tradewind_import::kubernetes::api::status::StatusAddress;
use tradewind_import::kubernetes::{Cluster, ServedObjects};

use super::patch::Patch;

/// The name under which the API server records the fields that these patches write.
const FIELD_MANAGER: &str = "tradewind-addresses";
/// The Gateway API's limit for the addresses in a status.
const MAX_ADDRESSES: usize = 16;

/// Where the published addresses come from.
#[derive(Clone, Debug)]
pub enum Publish {
    Service { namespace: String, name: String },
    Addresses(Vec<PublishedAddress>),
}

/// An address at which clients reach the nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PublishedAddress {
    Ip(IpAddr),
    Hostname(String),
}

impl Publish {
    /// Returns the sorted addresses, or `None` if the Service does not exist.
    pub(super) fn addresses(&self, cluster: &Cluster) -> Option<Vec<PublishedAddress>> {
        match self {
            Publish::Addresses(addresses) => Some(in_order(addresses.iter().cloned())),
            Publish::Service { namespace, name } => cluster.find(namespace, name).map(of_service),
        }
    }
}

fn in_order(addresses: impl Iterator<Item = PublishedAddress>) -> Vec<PublishedAddress> {
    BTreeSet::from_iter(addresses).into_iter().take(MAX_ADDRESSES).collect()
}

impl PublishedAddress {
    /// Reads an IP address or a host name, without a port.
    pub fn parse(text: &str) -> Option<PublishedAddress> {
        if let Ok(ip) = text.parse() {
            return Some(PublishedAddress::Ip(ip));
        }

        let name = text.trim_end_matches('.').to_ascii_lowercase();
        let is_valid = rustls::pki_types::DnsName::try_from(name.as_str()).is_ok();
        (is_valid && !name.contains('_')).then_some(PublishedAddress::Hostname(name))
    }

    fn for_ingress(&self) -> Value {
        match self {
            PublishedAddress::Ip(ip) => json!({ "ip": ip.to_string() }),
            PublishedAddress::Hostname(name) => json!({ "hostname": name }),
        }
    }

    fn for_gateway(&self) -> Value {
        match self {
            PublishedAddress::Ip(ip) => json!({ "type": "IPAddress", "value": ip.to_string() }),
            PublishedAddress::Hostname(name) => json!({ "type": "Hostname", "value": name }),
        }
    }
}

/// Returns the patches that publish `addresses` on the served objects, and withdraw them from all
/// other objects.
///
/// An Ingress in `closed` does not get its first address, because external-dns would send its
/// clients to a 403.
pub(super) fn patches(
    cluster: &Cluster,
    served: &ServedObjects<'_>,
    closed: &BTreeSet<&str>,
    addresses: &[PublishedAddress],
) -> Vec<Patch> {
    let served_elsewhere = &served.with_other_address;
    let gateways = served.gateways.iter().map(|it| &it.key);
    let served: BTreeSet<&Key> =
        served.ingresses.iter().map(|it| &it.key).chain(gateways).collect();
    let for_ingresses: Vec<Value> = addresses.iter().map(PublishedAddress::for_ingress).collect();
    let for_gateways: Vec<Value> = addresses.iter().map(PublishedAddress::for_gateway).collect();

    let hides_entrances = cluster.hides_entrances();
    let mut patches = Vec::new();
    for object in cluster.of_kind("Ingress").chain(cluster.of_kind("Gateway")) {
        let is_ingress = object.key.0 == "Ingress";
        let status = &object.status;
        let held = if is_ingress { &status.load_balancer.ingress } else { &status.addresses };
        let is_same = are_same(held, addresses);
        let ours = if is_ingress { &for_ingresses } else { &for_gateways };

        // Skip an object that is held back, has another address, or may only appear to be unserved.
        let is_served = served.contains(&object.key);
        let is_held_back = closed.contains(object.source().as_str()) && !is_written_by_sync(object);
        if is_held_back || served_elsewhere.contains(&object.key) || !is_served && hides_entrances {
            continue;
        }

        // Write the addresses of a served object, or else remove those that `sync` has written.
        let new = if is_served && !ours.is_empty() {
            (!is_same).then(|| json!(ours))
        } else {
            // Leave different addresses on an unserved object. They belong to the `sync` of another
            // fleet.
            let is_stale = !held.is_empty() && (is_served || is_same);
            (is_stale && is_written_by_sync(object)).then_some(Value::Null)
        };

        let Some(new) = new else { continue };
        let new_status = if is_ingress {
            json!({ "loadBalancer": { "ingress": new } })
        } else {
            json!({ "addresses": new })
        };
        patches.push(patch(object, new_status));
    }

    patches
}

/// Returns the patch that publishes a Gateway's own addresses, or `None` if its status is up to
/// date.
pub(super) fn own_patch(gateway: &Object, addresses: &[PublishedAddress]) -> Option<Patch> {
    let ours: Value = addresses.iter().map(PublishedAddress::for_gateway).collect();
    (!are_same(&gateway.status.addresses, addresses))
        .then(|| patch(gateway, json!({ "addresses": ours })))
}

fn are_same(held: &[StatusAddress], addresses: &[PublishedAddress]) -> bool {
    held.iter().map(|it| PublishedAddress::parse(it.text())).eq(addresses.iter().cloned().map(Some))
}

fn patch(object: &Object, status: Value) -> Patch {
    let patch = Patch::of(object, status);
    Patch { path: format!("{}?fieldManager={FIELD_MANAGER}", patch.path), ..patch }
}

fn is_written_by_sync(object: &Object) -> bool {
    let paths = ["/f:status/f:loadBalancer/f:ingress", "/f:status/f:addresses"];
    let mut own = object.metadata.managed_fields.iter().filter(|it| it.manager == FIELD_MANAGER);
    own.any(|entry| paths.iter().any(|path| entry.fields_v1.pointer(path).is_some()))
}

/// Returns the addresses at which clients reach a Service. Cluster IPs are used only if the Service
/// has no external address and is not waiting for a load balancer.
pub(super) fn of_service(service: &Service) -> Vec<PublishedAddress> {
    let spec = &service.spec;
    let balancers = service.status.load_balancer.ingress.iter().map(StatusAddress::text);
    let mut all: Vec<&str> =
        balancers.chain(spec.external_ips.iter().map(String::as_str)).collect();

    if spec.r#type == "ExternalName" {
        all.extend(spec.external_name.as_deref());
    } else if all.is_empty() && spec.r#type != "LoadBalancer" {
        all.extend(spec.cluster_ips.iter().map(String::as_str).filter(|ip| *ip != "None"));
    }
    in_order(all.into_iter().filter_map(PublishedAddress::parse))
}
