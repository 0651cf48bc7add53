//! TLS passthrough: a rule that gives whole connections to its targets, without decrypting them.

use std::time::Duration;

use crate::rule::{FilterSettings, Rule, same};

/// The default of `timeouts.idle`. Clients of databases and brokers keep silent connections.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The settings of the filter `passthrough`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passthrough {
    /// Whether each connection to a target begins with a PROXY header of version 2.
    pub proxy_protocol: bool,
}

impl Passthrough {
    /// None if the rule serves HTTP.
    pub fn of(rule: &Rule) -> Option<Passthrough> {
        rule.filters.iter().find_map(|filter| filter.settings()).copied()
    }
}

impl FilterSettings for Passthrough {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
