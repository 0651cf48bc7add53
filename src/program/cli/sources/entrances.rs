//! The flags of `import` and `sync` that select the entry points, ingress classes and Gateways that
//! this fleet serves.

use std::collections::BTreeMap;

use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_import::choices::{Choices, NodePort};
use tradewind_model::rule::ports::{DEFAULT_PORT, PORT_NAME_FORM, is_port_name};

#[derive(Debug, Args)]
pub(crate) struct TraefikEntrances {
    /// A Traefik entry point that this fleet serves (repeatable) [default: web and
    /// websecure]
    #[arg(long, env = "TRADEWIND_ENTRY_POINT", value_name = "NAME", value_delimiter = ',')]
    entry_point: Vec<String>,
    /// Serve a Traefik entry point, including its TCP routers, only on this named node port
    /// (repeatable)
    #[arg(long, env = "TRADEWIND_MAP_ENTRY_POINT", value_name = "ENTRY_POINT=NAME", value_delimiter = ',', value_parser = mapped_entry_point)]
    map_entry_point: Vec<(String, NodePort)>,
}

#[derive(Debug, Args)]
pub(crate) struct KubernetesEntrances {
    /// An ingress class that this fleet serves; required if more than one exists
    #[arg(long, env = "TRADEWIND_INGRESS_CLASS", value_name = "NAME", value_delimiter = ',')]
    ingress_class: Vec<String>,
    /// A Gateway that this fleet serves; required if more than one exists
    #[arg(long, env = "TRADEWIND_GATEWAY", value_name = "[NAMESPACE/]NAME", value_delimiter = ',')]
    gateway: Vec<String>,
    /// A Gateway listener port whose routes this fleet serves (repeatable) [default: 80 and 443, or
    /// all ports of a Gateway that has neither]
    #[arg(long, env = "TRADEWIND_LISTENER_PORT", value_name = "PORT", value_delimiter = ',')]
    listener_port: Vec<u16>,
    /// Serve a Gateway's listeners on one port, including TCP listeners, only on this named node
    /// port (repeatable)
    #[arg(long, env = "TRADEWIND_MAP_LISTENER", value_name = "NAMESPACE/GATEWAY:PORT=NAME", value_delimiter = ',', value_parser = mapped_listener)]
    map_listener: Vec<((String, u16), NodePort)>,
    /// The ingress-nginx ConfigMap to apply to all served Ingresses [default: for nginx classes,
    /// the ConfigMap with a well-known name]
    #[arg(long, env = "TRADEWIND_NGINX_CONFIG_MAP", value_name = "NAMESPACE/NAME", value_parser = object_name)]
    nginx_config_map: Option<(String, String)>,
    /// Ignore the ssl-passthrough annotation, as ingress-nginx does by default
    #[arg(long, env = "TRADEWIND_IGNORE_SSL_PASSTHROUGH")]
    ignore_ssl_passthrough: bool,
}

impl TraefikEntrances {
    pub(crate) fn choices(&self) -> Result<Choices, CommandFailure> {
        Ok(Choices {
            entry_points: self.entry_point.clone(),
            mapped_entry_points: unambiguous("--map-entry-point", &self.map_entry_point)?,
            ..Choices::default()
        })
    }
}

impl KubernetesEntrances {
    /// Returns `choices` with the values of these flags set.
    pub(crate) fn added_to(&self, choices: Choices) -> Result<Choices, CommandFailure> {
        Ok(Choices {
            ingress_classes: self.ingress_class.clone(),
            gateways: self.gateway.clone(),
            listener_ports: self.listener_port.clone(),
            nginx_config_map: self.nginx_config_map.clone(),
            ignores_ssl_passthrough: self.ignore_ssl_passthrough,
            mapped_listeners: unambiguous("--map-listener", &self.map_listener)?,
            ..choices
        })
    }
}

/// Collects the port mappings of a flag. Fails if one key is mapped to two different ports.
pub(super) fn unambiguous<K: Clone + Ord>(
    flag: &str,
    values: &[(K, NodePort)],
) -> Result<BTreeMap<K, NodePort>, CommandFailure> {
    let ports = BTreeMap::from_iter(values.iter().cloned());
    let Some((key, port)) = values.iter().find(|(key, port)| ports[key] != *port) else {
        return Ok(ports);
    };

    let [one, other] = [port, &ports[key]].map(|it| it.as_deref().unwrap_or(DEFAULT_PORT));
    let cause = format!("{flag} maps the same entry point or port to both {one} and {other}");
    Err(CommandFailure::usage(cause).next("remove one of the two values"))
}

fn mapped_entry_point(text: &str) -> Result<(String, NodePort), String> {
    let form = "expected an entry point and the name of a node's --port, such as lan=internal";
    let (name, port) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or(form)?;
    Ok((name.to_ascii_lowercase(), node_port(port)?))
}

fn mapped_listener(text: &str) -> Result<((String, u16), NodePort), String> {
    let form = "expected a Gateway, its listener port and the name of a node's --port, such as \
     infra/edge:22=ssh";
    let (listener, port) = text.split_once('=').ok_or(form)?;
    let (gateway, number) = listener.split_once(':').ok_or(form)?;
    object_name(gateway).map_err(|_| form)?;
    Ok(((gateway.to_owned(), number.parse().map_err(|_| form)?), node_port(port)?))
}

pub(super) fn mapped_tcp_service(text: &str) -> Result<(u16, NodePort), String> {
    let form = "expected a tcp-services port and the name of a node's --port, such as 5432=db";
    let (number, port) = text.split_once('=').ok_or(form)?;
    Ok((number.parse().map_err(|_| form)?, node_port(port)?))
}

fn node_port(name: &str) -> Result<NodePort, String> {
    if !is_port_name(name) {
        return Err(format!("expected a node's --port name after the = sign: {PORT_NAME_FORM}"));
    }
    Ok((name != DEFAULT_PORT).then(|| name.to_owned()))
}

/// Reads `NAMESPACE/NAME`.
pub(super) fn object_name(text: &str) -> Result<(String, String), &'static str> {
    let is_name = |part: &str| {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
        !part.is_empty() && part.bytes().all(is_allowed)
    };
    match text.split_once('/') {
        Some((namespace, name)) if is_name(namespace) && is_name(name) => {
            Ok((namespace.to_owned(), name.to_owned()))
        }
        _ => Err("expected NAMESPACE/NAME, such as tradewind/nodes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_validates_listener_port_mappings() {
        assert_eq!(mapped_listener("a/b:443=default"), Ok((("a/b".to_owned(), 443), None)));
        for text in ["b:22=ssh", "a/b=ssh", "a/b:ssh=ssh", "a/b:22", "a/b:22=2222"] {
            assert!(mapped_listener(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_entry_point_mapped_to_two_ports() {
        let values = ["Lan=a", "lan=a", "lan=default"].map(|it| mapped_entry_point(it).unwrap());
        assert_eq!(unambiguous("", &values[..2]).unwrap().len(), 1);
        assert!(unambiguous("", &values).unwrap_err().summary().contains("both a and default"));
    }
}
