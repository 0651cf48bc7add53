//! The targets of a rule: their addresses, which identify them, and their settings.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use crate::words;

/// The `server_name` placeholder for the name in the `Host` header that the target receives.
pub const NAME_OF_HOST: &str = "{host}";

/// The value of `via` for a target with `has_fallback`.
pub const VIA_FALLBACK: &str = "fallback";

/// An upstream address that a rule forwards to.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The address that the target listens on, which also identifies it.
    pub address: TargetAddress,
    /// The name that is sent as SNI (RFC 6066, section 3) and required in the target's certificate.
    ///
    /// `None` means the host of `address`, and `{host}` means the host of each request. Invariant:
    /// lower case, no trailing dot, and set only for `Https`.
    pub server_name: Option<Arc<str>>,
    /// The target's relative share of the traffic. With 0, it receives none.
    pub weight: u32,
    /// The target's region, or empty if unspecified.
    pub region: String,
    /// Expected network round trip before anything was measured.
    pub latency_hint: Option<Duration>,
    /// The name of the target's group, if the rule sets one. The targets of a group share their
    /// combined weight.
    pub group: Option<Arc<str>>,
    /// Whether HTTP/2 is never offered to the target. Invariant: set only for `Https`.
    pub http1_only: bool,
    /// The time after which the target closes idle connections, if the rule specifies it.
    pub idle_timeout: Option<Duration>,
    /// The failover priority. Targets with a higher number receive requests only while too few with
    /// lower numbers are available. Invariant: at most `MAX_PRIORITY`.
    pub priority: u8,
    /// Whether the target is being phased out. While other targets are available, it receives only
    /// requests whose sticky cookie names it.
    pub leaving: bool,
    /// Whether a node that cannot reach the target uses a relay in the target's region
    /// (`via: fallback`).
    pub has_fallback: bool,
    /// The target's availability zone. Invariant: set only with a `region`.
    pub zone: Option<Arc<str>>,
    /// The number of open requests at which a node prefers other targets.
    pub capacity: Option<NonZeroU32>,
}

impl Target {
    /// Creates a target that has the default for every setting.
    pub fn new(address: TargetAddress) -> Target {
        Target {
            address,
            server_name: None,
            weight: 1,
            region: String::new(),
            latency_hint: None,
            group: None,
            http1_only: false,
            idle_timeout: None,
            priority: 0,
            leaving: false,
            has_fallback: false,
            zone: None,
            capacity: None,
        }
    }

    /// Whether the target is in this zone of this region. Case is ignored.
    pub fn is_in_zone(&self, region: &str, zone: &str) -> bool {
        self.zone.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(zone))
            && self.region.eq_ignore_ascii_case(region)
    }

    /// Whether the relays of this region forward the requests of other nodes to the target.
    pub fn is_relayed_by(&self, region: &str) -> bool {
        self.address.via.as_deref() == Some(region) || self.has_fallback && self.region == region
    }
}

/// Scheme and authority of a target: its identity across rules and nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TargetAddress {
    /// The protocol spoken to the target.
    pub scheme: Scheme,
    /// The lower-case host name or IP literal (IPv6 without brackets).
    pub host: String,
    /// The port. If the URL has none, the parser fills in the scheme's default.
    pub port: u16,
    /// The only region whose nodes connect to the target. They relay the requests of all other
    /// nodes. `None` if every node connects directly.
    ///
    /// This is part of the target's identity, because regions reuse private addresses.
    pub via: Option<Arc<str>>,
}

words! {
    /// The protocol spoken to a target.
    pub enum Scheme {
        /// HTTP/1.1 in clear text.
        Http = "http",
        /// HTTP/1.1 or HTTP/2 over TLS.
        Https = "https",
        /// HTTP/2 in clear text with prior knowledge.
        H2c = "h2c",
        /// Raw bytes, to which the node adds neither TLS nor HTTP.
        Tcp = "tcp",
    }
}

impl TargetAddress {
    /// The IP address, if the host is an IP literal.
    pub fn literal(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Whether nodes in `region` connect to the target directly.
    pub fn is_reached_from(&self, region: &str) -> bool {
        self.via.as_deref().is_none_or(|via| via == region)
    }

    /// The host and port, formatted for a URL or a `Host` header.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// Sticky cookies, hashes and the ids of health checks derive from this text, so it must not change.
impl std::fmt::Display for TargetAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", self.scheme.as_str(), self.authority())?;
        match &self.via {
            Some(region) => write!(f, " via {region}"),
            None => Ok(()),
        }
    }
}
