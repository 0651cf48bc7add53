//! The hosts that a token is limited to, and comparisons between host patterns.
//!
//! `control/port/host_permissions.rs` compares a token's hosts with the rules.

use tradewind_model::rule::HostPattern;

use super::name::Identity;

/// The entry in a token's hosts that allows all unclaimed hosts. A host is unclaimed if the holder
/// may write every rule that names it.
pub const UNCLAIMED: &str = "-";

impl Identity {
    /// Whether one of the holder's host patterns covers `host`.
    pub fn lists_host(&self, host: &HostPattern) -> bool {
        self.hosts.iter().any(|listed| covers(&pattern(listed), host))
    }

    /// The holder's host patterns, without the `UNCLAIMED` entry.
    pub fn host_patterns(&self) -> Vec<HostPattern> {
        self.own_hosts()
            .iter()
            .filter(|host| *host != UNCLAIMED)
            .map(|host| pattern(host))
            .collect()
    }

    /// Whether the holder may use unclaimed hosts. A host is unclaimed if the holder may write
    /// every rule that names it.
    pub fn has_unclaimed_hosts(&self) -> bool {
        self.hosts.iter().any(|host| host == UNCLAIMED)
    }
}

/// Parses the output of `HostPattern::normal`.
fn pattern(normal: &str) -> HostPattern {
    match normal.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(normal.to_owned()),
    }
}

/// Whether `pattern` matches every host that `host` matches.
pub fn covers(pattern: &HostPattern, host: &HostPattern) -> bool {
    let is_below = |name: &str, suffix: &str| {
        name.strip_suffix(suffix).is_some_and(|rest| rest.len() > 1 && rest.ends_with('.'))
    };

    match (pattern, host) {
        (HostPattern::Exact(own), HostPattern::Exact(other)) => own == other,
        (HostPattern::Suffix(own), HostPattern::Exact(other)) => is_below(other, own),
        (HostPattern::Suffix(own), HostPattern::Suffix(other)) => {
            own == other || is_below(other, own)
        }
        (HostPattern::Exact(_), HostPattern::Suffix(_)) => false,
    }
}

/// Whether a host can match both patterns.
pub fn overlap(one: &HostPattern, other: &HostPattern) -> bool {
    covers(one, other) || covers(other, one)
}
