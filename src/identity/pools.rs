//! The pools that a token may add to and use, and the named ports that its rules may have.
//!
//! Pools and ports are stored among the token's hosts, with a prefix such as `pool:` that no valid
//! host has. Read as hosts, these entries match nothing and so grant nothing, but they are still
//! covered by the signatures on writes at nodes. Hosts are validated when a token is issued, so no
//! host can be mistaken for such an entry.

use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::ports::is_port_name;

use super::name::Identity;

/// The prefix of a pool pattern in `Identity::hosts`.
const POOL_MARK: &str = "pool:";
/// The prefix of a port pattern in `Identity::hosts`.
const PORT_MARK: &str = "port:";
/// The entry in `Identity::hosts` that allows all hosts. An empty list normally means the same, but
/// pool entries make the list non-empty. A token with neither this entry nor a host is limited to
/// its pools.
const ANY_HOST: &str = "*";

impl Identity {
    /// The holder's pool patterns. Each is a name, or a prefix followed by `*`.
    pub fn pools(&self) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter_map(|entry| entry.strip_prefix(POOL_MARK))
    }

    /// The holder's hosts, without the entries for pools and ports. An empty list allows any host,
    /// unless `has_only_pools` is true.
    pub fn own_hosts(&self) -> Vec<String> {
        let is_marked = |entry: &str| entry.starts_with(POOL_MARK) || entry.starts_with(PORT_MARK);
        let hosts = self.hosts.iter().filter(|it| !is_marked(it) && *it != ANY_HOST);
        hosts.cloned().collect()
    }

    /// Whether the holder's rules may match any host.
    pub fn has_all_hosts(&self) -> bool {
        self.hosts.is_empty() || self.hosts.iter().any(|host| host == ANY_HOST)
    }

    /// Whether the holder has no hosts, and may therefore only write rules that add to its pools.
    pub fn has_only_pools(&self) -> bool {
        !self.has_all_hosts() && self.own_hosts().is_empty()
    }

    /// Whether the holder may add to and use the pool `name`. If `name` is a pattern, this must
    /// hold for every matching pool.
    pub fn has_pool(&self, name: &str) -> bool {
        !self.is_limited() || self.pools().any(|pattern| covers(pattern, name))
    }

    /// The holder's port patterns. Each is a name, or a prefix followed by `*`.
    pub fn ports(&self) -> impl Iterator<Item = &str> {
        self.hosts.iter().filter_map(|entry| entry.strip_prefix(PORT_MARK))
    }

    /// Whether the holder's rules may use the port `name`. If `name` is a pattern, this must hold
    /// for every matching port.
    pub fn has_port(&self, name: &str) -> bool {
        !self.is_limited() || self.ports().any(|pattern| covers(pattern, name))
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start))
}

/// Whether `text` is a port name, or a prefix followed by `*`.
pub fn is_port_pattern(text: &str) -> bool {
    text == "*" || is_port_name(text.trim_suffix('*'))
}

/// Adds port patterns to the entries of `Identity::hosts`.
pub fn with_ports(mut entries: Vec<String>, ports: &[String]) -> Vec<String> {
    if entries.is_empty() && !ports.is_empty() {
        entries.push(ANY_HOST.to_owned());
    }
    entries.extend(ports.iter().map(|pattern| format!("{PORT_MARK}{pattern}")));
    entries
}

/// Whether `text` is a pool name, or a prefix followed by `*`.
pub fn is_pool_pattern(text: &str) -> bool {
    let example =
        text.strip_suffix('*').map_or_else(|| text.to_owned(), |start| format!("{start}a"));
    PoolName::parse(&example).is_some()
}

/// Builds `Identity::hosts` from hosts and pool patterns. An empty `hosts` allows any host.
pub fn with_pools(mut hosts: Vec<String>, pools: &[String]) -> Vec<String> {
    if hosts.is_empty() && !pools.is_empty() {
        hosts.push(ANY_HOST.to_owned());
    }
    hosts.extend(only_pools(pools));
    hosts
}

/// Builds `Identity::hosts` for a token with these pool patterns and no hosts.
pub fn only_pools(pools: &[String]) -> Vec<String> {
    pools.iter().map(|pattern| format!("{POOL_MARK}{pattern}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_pattern_allows_only_trailing_wildcard() {
        assert!(["*", "prod/*", "prod/shop", "prod/shop-*"].into_iter().all(is_pool_pattern));
        assert!(!["", "prod/", "*/shop", "prod/**", "Prod/*"].into_iter().any(is_pool_pattern));
    }
}
