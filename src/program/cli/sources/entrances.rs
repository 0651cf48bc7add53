//! The flags of `import` and `sync` that say which entrances of another proxy this fleet serves.

use clap::Args;
use tradewind_import::choices::Choices;

#[derive(Debug, Args)]
pub(crate) struct TraefikEntrances {
    /// An entry point of Traefik that this fleet serves; repeat the flag for several [default: web
    /// and websecure]
    #[arg(long, env = "TRADEWIND_ENTRY_POINT", value_name = "NAME", value_delimiter = ',')]
    entry_point: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct KubernetesEntrances {
    /// An ingress class that this fleet serves; needed if there are several
    #[arg(long, env = "TRADEWIND_INGRESS_CLASS", value_name = "NAME", value_delimiter = ',')]
    ingress_class: Vec<String>,
    /// A Gateway that this fleet serves; needed if there are several
    #[arg(long, env = "TRADEWIND_GATEWAY", value_name = "[NAMESPACE/]NAME", value_delimiter = ',')]
    gateway: Vec<String>,
    /// A port of Gateway listeners whose routes this fleet serves (repeatable) [default: 80 and
    /// 443, or all ports of a Gateway that has neither]
    #[arg(long, env = "TRADEWIND_LISTENER_PORT", value_name = "PORT", value_delimiter = ',')]
    listener_port: Vec<u16>,
    /// The ConfigMap with the settings of ingress-nginx, for all served Ingresses [default: for
    /// nginx classes, the one with a usual name]
    #[arg(long, env = "TRADEWIND_NGINX_CONFIG_MAP", value_name = "NAMESPACE/NAME", value_parser = object_name)]
    nginx_config_map: Option<(String, String)>,
    /// Ignore the annotation ssl-passthrough, as ingress-nginx does unless it is enabled there
    #[arg(long, env = "TRADEWIND_IGNORE_SSL_PASSTHROUGH")]
    ignore_ssl_passthrough: bool,
}

impl TraefikEntrances {
    pub(crate) fn choices(&self) -> Choices {
        Choices { entry_points: self.entry_point.clone(), ..Choices::default() }
    }
}

impl KubernetesEntrances {
    /// Adds these flags to other choices.
    pub(crate) fn added_to(&self, choices: Choices) -> Choices {
        Choices {
            ingress_classes: self.ingress_class.clone(),
            gateways: self.gateway.clone(),
            listener_ports: self.listener_port.clone(),
            nginx_config_map: self.nginx_config_map.clone(),
            ignores_ssl_passthrough: self.ignore_ssl_passthrough,
            ..choices
        }
    }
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
        _ => Err("write the namespace and the name of the object, such as tradewind/nodes"),
    }
}
