//! The pools that a token may add to and use, and the named ports that its rules may have.
//!
//! They are stored among the token's hosts, in a form that no host has. An earlier release therefore
//! reads them as hosts that match nothing, and cannot issue them, because it validates hosts. So the
//! token never has more rights there, and the signatures on what it writes at nodes stay valid.

use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::ports::is_port_name;

use super::name::Identity;

/// Begins a pattern of pools in `Identity::hosts`.
const POOL_MARK: &str = "pool:";
/// The same for ports.
const PORT_MARK: &str = "port:";
/// Stands for all hosts in a token with pools, whose list of hosts is never empty. Without it and
/// without hosts, the token has only its pools.
const ANY_HOST: &str = "*";

impl Identity {
    /// Its patterns of pools: a name, or the beginning of names and `*`.
    pub fn pools(&self) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter_map(|entry| entry.strip_prefix(POOL_MARK))
    }

    /// Its hosts without its pools and ports; none means any host, unless it `has_only_pools`.
    pub fn own_hosts(&self) -> Vec<String> {
        let is_marked = |entry: &str| entry.starts_with(POOL_MARK) || entry.starts_with(PORT_MARK);
        let hosts = self.hosts.iter().filter(|it| !is_marked(it) && *it != ANY_HOST);
        hosts.cloned().collect()
    }

    /// Whether its rules may be for any host.
    pub fn has_all_hosts(&self) -> bool {
        self.hosts.is_empty() || self.hosts.iter().any(|host| host == ANY_HOST)
    }

    /// Whether it has no host at all, and so writes only the rules that add to its pools.
    pub fn has_only_pools(&self) -> bool {
        !self.has_all_hosts() && self.own_hosts().is_empty()
    }

    /// Whether it may add to and use a pool, or all pools of a pattern.
    pub fn has_pool(&self, name: &str) -> bool {
        !self.is_limited() || self.pools().any(|pattern| covers(pattern, name))
    }

    /// Its patterns of ports, in the same form as those of pools.
    pub fn ports(&self) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter_map(|entry| entry.strip_prefix(PORT_MARK))
    }

    /// Whether its rules may name a port, or all ports of a pattern.
    pub fn has_port(&self, name: &str) -> bool {
        !self.is_limited() || self.ports().any(|pattern| covers(pattern, name))
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

/// Whether a text is the name of a port, or the beginning of names followed by `*`.
pub fn is_port_pattern(text: &str) -> bool {
    text == "*" || is_port_name(text.strip_suffix('*').unwrap_or(text))
}

/// `Identity::hosts` with these patterns of ports added.
pub fn with_ports(mut entries: Vec<String>, ports: &[String]) -> Vec<String> {
    if entries.is_empty() && !ports.is_empty() {
        entries.push(ANY_HOST.to_owned());
    }
    entries.extend(ports.iter().map(|pattern| format!("{PORT_MARK}{pattern}")));
    entries
}

/// Whether a text is the name of a pool, or the beginning of names followed by `*`.
pub fn is_pool_pattern(text: &str) -> bool {
    let example =
        text.strip_suffix('*').map_or_else(|| text.to_owned(), |start| format!("{start}a"));
    PoolName::parse(&example).is_some()
}

/// `Identity::hosts` for these hosts, of which none means any, and these patterns of pools.
pub fn with_pools(mut hosts: Vec<String>, pools: &[String]) -> Vec<String> {
    if hosts.is_empty() && !pools.is_empty() {
        hosts.push(ANY_HOST.to_owned());
    }
    hosts.extend(only_pools(pools));
    hosts
}

/// `Identity::hosts` for a token that has these patterns of pools, and no host.
pub fn only_pools(pools: &[String]) -> Vec<String> {
    pools.iter().map(|pattern| format!("{POOL_MARK}{pattern}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_a_name_or_ends_with_a_star() {
        assert!(["*", "prod/*", "prod/shop", "prod/shop-*"].into_iter().all(is_pool_pattern));
        assert!(!["", "prod/", "*/shop", "prod/**", "Prod/*"].into_iter().any(is_pool_pattern));
    }
}
