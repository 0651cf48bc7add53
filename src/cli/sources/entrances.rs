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
            ..choices
        }
    }
}
