//! The hosts of a route, grouped so that one rule can serve each group.

use std::collections::{BTreeMap, BTreeSet};

use crate::choices::NodePort;
use crate::client_check::ClientCheck;
use crate::missing::Note;

/// A host that one listener serves for a route.
#[derive(Clone, Debug, Default)]
pub(super) struct ServedHost {
    pub(super) port: NodePort,
    /// The host pattern, or `None` for all hosts.
    pub(super) host: Option<String>,
    /// The patterns within `host` that belong to more specific listeners.
    pub(super) excluded: BTreeSet<String>,
    pub(super) is_tls: bool,
    /// Whether the CA for client certificates is missing. This does not affect plain HTTP.
    pub(super) lacks_ca: bool,
    pub(super) client_check: Option<ClientCheck>,
    /// Notes about requirements of the listener that rules cannot express.
    pub(super) notes: Vec<Note>,
}

/// Hosts that are served in the same way.
#[derive(Debug)]
pub(super) struct HostGroup {
    /// The host patterns. An empty list matches all hosts.
    pub(super) hosts: Vec<String>,
    /// The only scheme that is served, or `None` for both HTTP and HTTPS.
    pub(super) scheme: Option<&'static str>,
    /// The patterns that are left out over HTTP, and over HTTPS.
    pub(super) excluded: [BTreeSet<String>; 2],
    /// The checks of client certificates that apply to requests over HTTPS.
    pub(super) client_checks: BTreeSet<ClientCheck>,
    pub(super) notes: BTreeSet<Note>,
}

/// The host patterns that have an HTTPS listener. `None` matches all hosts.
#[derive(Debug, Default)]
pub(super) struct TlsHosts(pub(super) BTreeSet<Option<String>>);

impl TlsHosts {
    fn includes(&self, host: Option<&str>) -> bool {
        let host = host.unwrap_or_default();
        let wildcards = host.match_indices('.').map(|(at, _)| Some(format!("*{}", &host[at..])));
        let mut patterns = wildcards.chain([Some(host.to_owned()), None]);
        patterns.any(|pattern| self.0.contains(&pattern))
    }
}

/// Groups the hosts of a route. A host gets the notes and the requirements of all listeners that serve it.
pub(super) fn group(served: &[&ServedHost], tls_hosts: &TlsHosts) -> Vec<HostGroup> {
    let mut by_host: BTreeMap<Option<&str>, Vec<&ServedHost>> = BTreeMap::new();
    for one in served {
        by_host.entry(one.host.as_deref()).or_default().push(one);
    }

    let mut groups: Vec<HostGroup> = Vec::new();
    for (host, listeners) in by_host.into_iter().flat_map(divide) {
        // Restrict the host to one scheme if its listeners require that.
        let scheme = if listeners.iter().all(|one| one.is_tls) {
            Some("https")
        } else if listeners.iter().all(|one| !one.is_tls) && tls_hosts.includes(host) {
            Some("http")
        } else {
            // Serve both schemes. A host without any HTTPS listener also gets both, because a load
            // balancer in front of the Gateway may have terminated TLS.
            None
        };

        // Combine the requirements of the host's listeners.
        let notes: BTreeSet<Note> =
            listeners.iter().flat_map(|one| one.notes.iter().cloned()).collect();
        let client_checks = listeners.iter().filter_map(|one| one.client_check.clone()).collect();
        let excluded = excluded(&listeners, scheme, served, tls_hosts);

        // Join a group with the same settings, or start a new one.
        let same = groups.iter_mut().find(|group| {
            group.scheme == scheme
                && group.excluded == excluded
                && group.notes == notes
                && group.client_checks == client_checks
                && !group.hosts.is_empty()
        });
        let host = host.map(str::to_owned);
        match same {
            Some(group) => group.hosts.extend(host),
            None => groups.push(HostGroup {
                hosts: host.into_iter().collect(),
                scheme,
                excluded,
                client_checks,
                notes,
            }),
        }
    }

    groups
}

/// A host and the listeners that serve it.
type AtListeners<'a> = (Option<&'a str>, Vec<&'a ServedHost>);

/// Splits the listeners of a host by scheme if HTTPS is closed for lack of a CA, so that plain HTTP
/// stays open.
fn divide((host, listeners): AtListeners<'_>) -> impl Iterator<Item = AtListeners<'_>> {
    let lacks_ca = listeners.iter().any(|one| one.lacks_ca);
    let (closed, others): (Vec<_>, _) = listeners.into_iter().partition(|it| lacks_ca && it.is_tls);
    [others, closed].into_iter().filter(|part| !part.is_empty()).map(move |part| (host, part))
}

/// Returns the host patterns that a route must leave to more specific listeners, over HTTP and over
/// HTTPS. `listeners` are those of one host, and `served` has all hosts of the route.
fn excluded(
    listeners: &[&ServedHost],
    scheme: Option<&str>,
    served: &[&ServedHost],
    tls_hosts: &TlsHosts,
) -> [BTreeSet<String>; 2] {
    // A pattern needs no exclusion if the route is attached to its listener, too.
    let foreign = |mut hosts: BTreeSet<String>, is_tls: bool| {
        for own in served.iter().filter(|it| it.is_tls == is_tls).flat_map(|it| &it.host) {
            hosts.remove(own);
        }
        hosts
    };

    let [plain, tls] = [false, true].map(|is_tls| {
        let all = listeners.iter().filter(|it| it.is_tls == is_tls).map(|it| it.excluded.clone());
        Some(foreign(all.reduce(|common, more| &common & &more)?, is_tls))
    });

    let over_http = plain.or(tls.clone()).unwrap_or_default();
    let over_https = tls.unwrap_or_else(|| {
        let mut others = BTreeSet::new();
        if scheme.is_none() {
            others = narrower(listeners[0].host.as_deref(), tls_hosts.0.iter().flatten());
        }
        &over_http | &foreign(others, true)
    });
    [over_http, over_https]
}

/// Returns the `patterns` that are more specific than the wildcard `host`. A `host` of `None`
/// matches all hosts.
pub(super) fn narrower<'a>(
    host: Option<&str>,
    patterns: impl Iterator<Item = &'a String>,
) -> BTreeSet<String> {
    let host = host.unwrap_or("*");
    let Some(suffix) = host.strip_prefix('*') else { return BTreeSet::new() };
    patterns.filter(|it| !it.is_empty() && *it != host && it.ends_with(suffix)).cloned().collect()
}

/// The hosts that two patterns have in common.
pub(super) fn intersection(one: &str, other: &str) -> Option<String> {
    let includes = |pattern: &str, host: &str| {
        pattern.strip_prefix('*').is_some_and(|suffix| host.trim_prefix('*').ends_with(suffix))
    };

    if one == other || includes(other, one) {
        return Some(one.to_owned());
    }
    includes(one, other).then(|| other.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intersects_route_and_listener_hostnames() {
        for (one, other, common) in [
            ("a.example", "a.example", Some("a.example")),
            ("a.example", "*.example", Some("a.example")),
            ("*.example", "a.b.example", Some("a.b.example")),
            ("*.b.example", "*.example", Some("*.b.example")),
            ("a.example", "b.example", None),
            ("example", "*.example", None),
        ] {
            assert_eq!(intersection(one, other).as_deref(), common, "{one} {other}");
            assert_eq!(intersection(other, one).as_deref(), common, "{other} {one}");
        }
    }
}
