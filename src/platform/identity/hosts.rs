//! The hosts of a token, and how patterns of hosts relate to each other.
//!
//! `control/port/host_rights.rs` compares them with the rules.

use tradewind_model::rule::HostPattern;

use super::name::Identity;

/// In place of hosts: those for which only rules that one may write exist.
pub const UNCLAIMED: &str = "-";

impl Identity {
    /// Whether it lists a pattern that covers this one.
    pub fn lists_host(&self, host: &HostPattern) -> bool {
        self.hosts.iter().any(|listed| covers(&pattern(listed), host))
    }

    /// The hosts that it lists.
    pub fn host_patterns(&self) -> Vec<HostPattern> {
        self.own_hosts()
            .iter()
            .filter(|host| *host != UNCLAIMED)
            .map(|host| pattern(host))
            .collect()
    }

    /// Whether it may use every host that no rule beyond its prefixes names.
    pub fn has_unclaimed_hosts(&self) -> bool {
        self.hosts.iter().any(|host| host == UNCLAIMED)
    }
}

/// The pattern that `HostPattern::normal` shows so.
fn pattern(normal: &str) -> HostPattern {
    match normal.strip_prefix("*.") {
        Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
        None => HostPattern::Exact(normal.to_owned()),
    }
}

/// Whether all hosts of one pattern match the other.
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
