//! A target of a rule: its address, which is its identity, and what the rule says about it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::words;

/// The `server_name` that stands for the name in the `Host` that the target gets.
pub const NAME_OF_HOST: &str = "{host}";

/// Marks the `host` of a TCP target. Only the methods of `TargetAddress` know this.
///
/// The released `Scheme` cannot get a variant, and another type would need a copy of `Rule` and of
/// everything that holds a rule.
const TCP_PREFIX: &str = "tcp://";

/// An upstream address that a rule forwards to.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// Where it listens; also its identity.
    pub address: TargetAddress,
    /// The name that its certificate must have and that it is told (RFC 6066, section 3); none
    /// means the address's host, and `{host}` that of each request. Invariant: lower case, no trailing
    /// dot; only where it is `Https`.
    pub server_name: Option<Arc<str>>,
    /// Share of the traffic; 0 means none.
    pub weight: u32,
    /// Where it stands; empty when not said.
    pub region: String,
    /// Expected network round trip before anything was measured.
    pub latency_hint: Option<Duration>,
    /// The set that it shares its traffic in; none where the rule does not say.
    pub group: Option<Arc<str>>,
    /// Whether HTTP/2 is never offered to it. Invariant: only where it is `Https`.
    pub http1_only: bool,
    /// After how long it closes idle connections; none where the rule does not say.
    pub idle_timeout: Option<Duration>,
    /// A higher number gets requests only while the lower ones have too few available targets.
    /// Invariant: at most `MAX_PRIORITY`.
    pub priority: u8,
    /// Whether it gets only the requests whose sticky cookie names it, while others are available.
    pub leaving: bool,
}

/// Scheme and authority of a target: its identity across rules and nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TargetAddress {
    /// The protocol spoken to it.
    pub scheme: Scheme,
    /// Lower-case name or literal address (IPv6 without brackets). For a TCP target, whose `scheme` is
    /// `Http`, it follows `tcp://`.
    pub host: String,
    /// Always explicit; the scheme's default is filled in by `wire`.
    pub port: u16,
    /// The region whose nodes alone connect to it, and pass on the requests of all others; none where
    /// every node does. Regions reuse private addresses, so that it is a part of the identity.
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
    }
}

impl TargetAddress {
    /// The address of a `tcp://` target.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn tcp(host: &str, port: u16) -> TargetAddress {
        TargetAddress { scheme: Scheme::Http, host: format!("{TCP_PREFIX}{host}"), port, via: None }
    }

    /// The name or the literal address.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn host(&self) -> &str {
        self.host.strip_prefix(TCP_PREFIX).unwrap_or(&self.host)
    }

    /// Whether its URL begins with `tcp://`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn is_tcp(&self) -> bool {
        self.host.starts_with(TCP_PREFIX)
    }

    /// The address, when the host is a literal.
    pub fn literal(&self) -> Option<IpAddr> {
        self.host().parse().ok()
    }

    /// Whether nodes of this region connect to it themselves.
    pub fn is_reached_from(&self, region: &str) -> bool {
        self.via.as_deref().is_none_or(|via| via == region)
    }

    /// Host and port as they stand in a URL or a Host header.
    pub fn authority(&self) -> String {
        if self.host().contains(':') {
            format!("[{}]:{}", self.host(), self.port)
        } else {
            format!("{}:{}", self.host(), self.port)
        }
    }
}

impl std::fmt::Display for TargetAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.is_tcp() { "tcp" } else { self.scheme.as_str() };
        write!(f, "{scheme}://{}", self.authority())?;
        match &self.via {
            Some(region) => write!(f, " via {region}"),
            None => Ok(()),
        }
    }
}
