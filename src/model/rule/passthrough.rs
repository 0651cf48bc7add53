//! The filters `passthrough` and `tcp`, with which a rule forwards whole connections to its
//! targets.

use std::time::Duration;

use crate::rule::{FilterSettings, Rule, same};

/// The default `timeouts.idle` for forwarded connections. It is long because clients of databases
/// and brokers keep idle connections open.
pub const IDLE_TIMEOUT: Duration = Duration::from_hours(1);

/// The settings of a `passthrough` or `tcp` filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passthrough {
    /// The kind of traffic, which also distinguishes the two filters.
    pub carried: Carried,
    /// The ALPN protocols that a node offers if it terminates TLS.
    pub alpn: Vec<String>,
    /// Whether each connection to a target begins with a PROXY header of version 2.
    pub proxy_protocol: bool,
    /// Whether clients may begin with the SSLRequest of PostgreSQL (`startTls: postgres`).
    pub answers_postgres: bool,
}

/// The kind of traffic that a `passthrough` or `tcp` rule carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried {
    /// TLS, which the target terminates.
    Tls,
    /// Arbitrary bytes over plain TCP.
    Tcp,
    /// Any bytes within TLS, which the node terminates.
    TerminatedTls,
}

impl Carried {
    /// Whether the target receives an unknown protocol rather than TLS. Unlike in a TLS handshake,
    /// it may then be normal that the target sends nothing.
    pub fn is_tcp(self) -> bool {
        self != Carried::Tls
    }

    /// The name of the filter.
    pub fn filter(self) -> &'static str {
        if self.is_tcp() { "tcp" } else { "passthrough" }
    }
}

impl Passthrough {
    /// Returns a rule's `passthrough` or `tcp` settings, or `None` if the rule serves HTTP.
    pub fn of(rule: &Rule) -> Option<&Passthrough> {
        rule.filters.iter().find_map(|filter| filter.settings())
    }

    /// Whether a rule takes every connection on its ports, because it has no hosts to match against
    /// a server name.
    pub fn takes_whole_ports(rule: &Rule) -> bool {
        rule.hosts.is_empty() && Passthrough::of(rule).is_some()
    }
}

impl FilterSettings for Passthrough {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
