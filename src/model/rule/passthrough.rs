//! The filters `passthrough` and `tcp`, with which a rule gives whole connections to its targets.

use std::time::Duration;

use crate::rule::{FilterSettings, Rule, same};

/// The default of `timeouts.idle`. Clients of databases and brokers keep silent connections.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The settings of either filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passthrough {
    /// Which filter it is.
    pub carried: Carried,
    /// The protocols that a node offers where it terminates TLS.
    pub alpn: Vec<String>,
    /// Whether each connection to a target begins with a PROXY header of version 2.
    pub proxy_protocol: bool,
    /// Whether clients may begin with the SSLRequest of PostgreSQL (`startTls: postgres`).
    pub answers_postgres: bool,
}

/// What the connections of such a rule are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried {
    /// TLS, which the target terminates.
    Tls,
    /// Any bytes.
    Tcp,
    /// Any bytes within TLS, which the node terminates.
    TerminatedTls,
}

impl Carried {
    /// Whether the target gets bytes of which nothing is known, so that its silence may be normal.
    pub fn is_tcp(self) -> bool {
        self != Carried::Tls
    }

    /// The name of the filter.
    pub fn filter(self) -> &'static str {
        if self.is_tcp() { "tcp" } else { "passthrough" }
    }
}

impl Passthrough {
    /// None if the rule serves HTTP.
    pub fn of(rule: &Rule) -> Option<&Passthrough> {
        rule.filters.iter().find_map(|filter| filter.settings())
    }

    /// Whether a rule takes all connections of its ports, because no server name selects it.
    pub fn takes_whole_ports(rule: &Rule) -> bool {
        rule.hosts.is_empty() && Passthrough::of(rule).is_some()
    }
}

impl FilterSettings for Passthrough {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
