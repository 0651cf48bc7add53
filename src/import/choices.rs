//! Which entrances of another proxy this fleet serves: entry points, ingress classes and Gateways.
//!
//! Operators keep applications private by putting them behind a second entrance. If there are
//! several entrances, the user must therefore choose which are served at the ordinary ports, and
//! which at named ports.

pub mod gateway_verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use self::gateway_verdict::GatewayVerdict;
pub use super::draft::NodePort;
use super::placement::TargetPlacement;

/// The user's choice of entry points, ingress classes and Gateways to serve, and of how to
/// translate their routes. An empty list means that the flag was not given.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Choices {
    pub entry_points: Vec<String>,
    /// The node ports from `--map-entry-point`, keyed by the entry point's name in lower case.
    pub mapped_entry_points: BTreeMap<String, NodePort>,
    /// The node ports from `--map-listener`, keyed by a Gateway's `NAMESPACE/NAME` and listener
    /// port.
    pub mapped_listeners: BTreeMap<(String, u16), NodePort>,
    /// The node ports from `--map-tcp-service`, keyed by the port of ingress-nginx.
    pub mapped_tcp_services: BTreeMap<u16, NodePort>,
    pub ingress_classes: Vec<String>,
    pub gateway_classes: Vec<String>,
    /// The Gateways to serve, each as `NAMESPACE/NAME` or `NAME`.
    pub gateways: Vec<String>,
    /// Whether `sync` has already decided which `ingress_classes` and `gateways` are served. An
    /// empty list then means that none is served, rather than that the flag is missing.
    pub are_final: bool,
    /// The ports of the Gateway listeners that are served; empty for 80 and 443.
    pub listener_ports: Vec<u16>,
    /// The `NAMESPACE/NAME` of each Gateway that `sync` has seen listening both at port 80 or 443
    /// and at another port. The other ports may be private, so the Gateway is remembered even after
    /// its ports 80 and 443 are removed.
    pub mixed_gateways: BTreeSet<String>,
    /// Whether `sync` creates a Service for each Gateway. In this mode, `sync` also follows the
    /// Gateway API more strictly. For example, an unresolved backend's share of requests fails.
    pub has_gateway_services: bool,
    /// The decision of `sync` for each Gateway, keyed by `NAMESPACE/NAME`. If a Gateway has its own
    /// address, its assigned ports are in `mapped_listeners`.
    pub verdicts: BTreeMap<String, GatewayVerdict>,
    /// Whether mirrors are left out, because a second backend may not expect their requests.
    pub ignores_mirrors: bool,
    /// Whether common filters stay in their rules. A site would also apply to the routes that other
    /// writers have for its hosts.
    pub shares_hosts: bool,
    /// The namespace and name of the ConfigMap with the settings of ingress-nginx.
    pub nginx_config_map: Option<(String, String)>,
    /// Whether ingress-nginx runs without `--enable-ssl-passthrough`.
    pub ignores_ssl_passthrough: bool,
    /// How backends are written as the targets of rules, for example as pools.
    pub placement: TargetPlacement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entrance {
    EntryPoint,
    IngressClass,
    Gateway,
}

/// The input has several entry points, ingress classes or Gateways, and the user has not chosen
/// which to serve.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingChoice {
    pub(crate) kind: Entrance,
    /// The names from which the user has to choose.
    pub(crate) names: BTreeSet<String>,
}

impl Choices {
    pub(crate) fn has_named_ports(&self) -> bool {
        self.mapped_entry_points
            .values()
            .chain(self.mapped_listeners.values())
            .chain(self.mapped_tcp_services.values())
            .any(Option::is_some)
    }

    /// The verdict of the Gateway with this `NAMESPACE/NAME`.
    pub fn verdict(&self, gateway: &str) -> &GatewayVerdict {
        self.verdicts.get(gateway).unwrap_or(GatewayVerdict::BY_FLAGS)
    }

    /// Whether the Gateway with this `NAMESPACE/NAME` has its own address, or `--map-listener` names it.
    pub fn maps_gateway(&self, gateway: &str) -> bool {
        self.verdict(gateway).has_own_address()
            || self.mapped_listeners.keys().any(|(name, _)| name == gateway)
    }
}

impl MissingChoice {
    pub fn next_step(&self) -> String {
        let flag = match self.kind {
            Entrance::EntryPoint => "--entry-point",
            Entrance::IngressClass => "--ingress-class",
            Entrance::Gateway => "--gateway",
        };
        format!("pass {flag} NAME for each one to be served by this fleet")
    }
}

impl fmt::Display for MissingChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Entrance::EntryPoint => "entry points",
            Entrance::IngressClass => "ingress classes",
            Entrance::Gateway => "Gateways",
        };
        let names: Vec<&str> = self.names.iter().map(String::as_str).collect();
        write!(f, "some of these {kind} may be private: {}", names.join(", "))
    }
}
