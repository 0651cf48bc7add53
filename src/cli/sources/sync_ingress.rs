//! The flags with which `sync kubernetes` takes the place of an ingress controller.

use clap::Args;

use crate::sync::kubernetes::{Address, Duties, Publish};

#[derive(Debug, Args)]
pub(crate) struct IngressArguments {
    /// Write the addresses of this Service, which leads to the nodes, into the status of the Ingresses
    /// and Gateways that are served
    #[arg(
        long,
        env = "TRADEWIND_PUBLISH_SERVICE",
        value_name = "NAMESPACE/NAME",
        value_parser = service,
        conflicts_with = "publish_address"
    )]
    publish_service: Option<Publish>,
    /// Write this IP address or host name there instead (repeatable)
    #[arg(
        long,
        env = "TRADEWIND_PUBLISH_ADDRESS",
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = address
    )]
    publish_address: Vec<Address>,
    /// Upload the certificates of the TLS Secrets that the served Ingresses and listeners name, so
    /// that all nodes of the fleet serve them
    #[arg(long, env = "TRADEWIND_SECRETS")]
    secrets: bool,
}

impl IngressArguments {
    pub(super) fn duties(&self) -> Duties {
        let addresses = &self.publish_address;
        let listed = (!addresses.is_empty()).then(|| Publish::Addresses(addresses.clone()));
        Duties { publish: self.publish_service.clone().or(listed), serves_secrets: self.secrets }
    }
}

fn service(text: &str) -> Result<Publish, &'static str> {
    let is_label = |part: &str| {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        !part.is_empty() && part.bytes().all(is_allowed)
    };
    match text.split_once('/') {
        Some((namespace, name)) if is_label(namespace) && is_label(name) => {
            Ok(Publish::Service { namespace: namespace.to_owned(), name: name.to_owned() })
        }
        _ => Err("write the namespace and the name of the Service, such as tradewind/nodes"),
    }
}

fn address(text: &str) -> Result<Address, &'static str> {
    Address::parse(text.trim()).ok_or("write an IP address or a host name, without scheme and port")
}
