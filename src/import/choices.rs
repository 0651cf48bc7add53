//! Which entrances of another proxy this fleet serves: entry points, ingress classes and Gateways.
//!
//! Operators keep applications private by giving them a second entrance. Rules apply at every port of a
//! node, so the user has to say which entrances are meant wherever there is more than one.

use std::collections::BTreeSet;
use std::fmt;

use super::placement::Placement;

/// The entrances that the user has named. An empty list means that the flag was not given.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    pub entry_points: Vec<String>,
    pub ingress_classes: Vec<String>,
    /// Each as `NAMESPACE/NAME` or `NAME`.
    pub gateways: Vec<String>,
    /// `sync` has completed both lists, so an empty one means that none is served.
    pub are_final: bool,
    /// The ports of the Gateway listeners that are served; empty for 80 and 443.
    pub listener_ports: Vec<u16>,
    /// The Gateways that `sync` has seen listening both at port 80 or 443 and at another port, as
    /// `NAMESPACE/NAME`. Their other ports may be private, even once they are the only ones.
    pub mixed_gateways: BTreeSet<String>,
    /// The namespace and name of the ConfigMap with the settings of ingress-nginx.
    pub nginx_config_map: Option<(String, String)>,
    /// Whether ingress-nginx runs without `--enable-ssl-passthrough`.
    pub ignores_ssl_passthrough: bool,
    /// How the targets behind these entrances are written.
    pub placement: Placement,
}

/// A kind of entrance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entrance {
    EntryPoint,
    IngressClass,
    Gateway,
}

/// A choice that the input needs and the user has not made.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingChoice {
    pub(crate) kind: Entrance,
    /// All entrances of this kind in the input.
    pub(crate) names: BTreeSet<String>,
}

impl MissingChoice {
    /// What the user has to do.
    pub fn next_step(&self) -> String {
        let flag = match self.kind {
            Entrance::EntryPoint => "--entry-point",
            Entrance::IngressClass => "--ingress-class",
            Entrance::Gateway => "--gateway",
        };
        format!("name each one that this fleet serves with {flag} NAME")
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
