//! The flags with which `sync kubernetes` takes the place of an ingress controller.

use clap::Args;
use tradewind_import::placement::{TargetPlacement, ZoneScope};
use tradewind_sync::kubernetes::gateway_services::{GatewayServices, PortRange, Template};
use tradewind_sync::kubernetes::{Publish, PublishedAddress, SyncTasks};

use super::entrances::object_name;

#[derive(Debug, Args)]
pub(crate) struct IngressArguments {
    /// Publish the addresses of this Service (the one exposing the nodes) in the status of served
    /// Ingresses and Gateways
    #[arg(
        long,
        env = "TRADEWIND_PUBLISH_SERVICE",
        value_name = "NAMESPACE/NAME",
        value_parser = service,
        conflicts_with = "publish_address"
    )]
    publish_service: Option<Publish>,
    /// Publish this IP address or host name instead of a Service's addresses (repeatable)
    #[arg(
        long,
        env = "TRADEWIND_PUBLISH_ADDRESS",
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = address
    )]
    publish_address: Vec<PublishedAddress>,
    /// A GatewayClass that this fleet serves (repeatable) [default: all classes with this
    /// controller name]
    #[arg(long, env = "TRADEWIND_GATEWAY_CLASS", value_name = "NAME", value_delimiter = ',')]
    pub(super) gateway_class: Vec<String>,
    /// Create a dedicated Service from this template for each Gateway that is not listed in
    /// --gateway or --map-listener
    #[arg(
        long,
        env = "TRADEWIND_GATEWAY_SERVICES",
        value_name = "JSON",
        requires = "gateway_ports"
    )]
    gateway_services: Option<Template>,
    /// The range of named node ports that the --gateway-services Services forward to
    #[arg(
        long,
        env = "TRADEWIND_GATEWAY_PORTS",
        value_name = "NAME:COUNT",
        requires = "gateway_services"
    )]
    gateway_ports: Option<PortRange>,
    /// Read referenced Secrets (password hashes, CAs and certificates). All
    /// nodes in the fleet then serve those certificates
    #[arg(long, env = "TRADEWIND_SECRETS")]
    secrets: bool,
    /// The Secret with the default certificate, for hosts without their own
    #[arg(long, env = "TRADEWIND_DEFAULT_CERTIFICATE", value_name = "NAMESPACE/NAME", value_parser = object_name, requires = "secrets")]
    default_certificate: Option<(String, String)>,
    /// Serve ExternalName Services. Anyone who can create one can then expose any host that the
    /// nodes can reach
    #[arg(long, env = "TRADEWIND_EXTERNAL_NAMES")]
    pub(super) external_names: bool,
    /// Add each pod's availability zone to its target, so that nodes prefer their own --zone. This
    /// applies to the Services that request it, or to all. Requires --region
    #[arg(long, env = "TRADEWIND_ZONES", value_name = "requested|all", value_parser = zones)]
    zones: Option<ZoneScope>,
}

impl IngressArguments {
    /// Applies `--zones`, and warns if it has no effect.
    pub(super) fn add_zones(&self, placement: &mut TargetPlacement) {
        placement.zones = self.zones;
        if self.zones.is_some() && placement.region.is_none() {
            tracing::warn!(
                "--zones has no effect without --region, so no zones are written; pass the region \
                 of this cluster's nodes"
            );
        }
    }

    pub(super) fn tasks(&self) -> SyncTasks {
        let addresses = &self.publish_address;
        let listed = (!addresses.is_empty()).then(|| Publish::Addresses(addresses.clone()));
        let services = self.gateway_services.clone().zip(self.gateway_ports.clone());
        SyncTasks {
            gateway_services: services.map(|(template, ports)| GatewayServices { template, ports }),
            publish: self.publish_service.clone().or(listed),
            serves_secrets: self.secrets,
            default_certificate: self.default_certificate.clone(),
        }
    }
}

fn service(text: &str) -> Result<Publish, &'static str> {
    object_name(text).map(|(namespace, name)| Publish::Service { namespace, name })
}

fn zones(text: &str) -> Result<ZoneScope, &'static str> {
    match text {
        "requested" => Ok(ZoneScope::Requested),
        "all" => Ok(ZoneScope::All),
        _ => Err("expected `requested` or `all`"),
    }
}

fn address(text: &str) -> Result<PublishedAddress, &'static str> {
    PublishedAddress::parse(text.trim())
        .ok_or("expected an IP address or host name, without a scheme or port")
}
