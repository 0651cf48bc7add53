//! The one target that a replay instruction names.
//!
//! An instance is kept as a name and not as an index, because the targets of its rule may change
//! while the request waits.

use std::net::IpAddr;
use std::rc::Rc;

use crate::routes::active::{ActiveRoute, Upstream};
use crate::transport::failure::{DelegationFault, RequestFailure};

/// A target's host or the address of one of its replicas, with an optional port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instance {
    /// The name as the instruction has it.
    pub(crate) name: Rc<str>,
    /// Whether another target may get the request if the instance is unavailable.
    pub(crate) allows_other_target: bool,
    host: Rc<str>,
    /// The host, if it is an IP address.
    ip: Option<IpAddr>,
    port: Option<u16>,
}

impl Instance {
    /// Reads `HOST` or `HOST:PORT`. An IPv6 address needs brackets only before a port.
    pub(crate) fn new(name: &str, allows_other_target: bool) -> Instance {
        let (host, port) = match name.rsplit_once(':') {
            Some((host, port))
                if name.parse::<IpAddr>().is_err()
                    && let Ok(port) = port.parse() =>
            {
                (host, Some(port))
            }
            _ => (name, None),
        };

        let host = without_brackets(host);
        Instance {
            name: name.into(),
            allows_other_target,
            host: host.into(),
            ip: host.parse().ok(),
            port,
        }
    }

    /// Whether the name fits this target. It may fit others too.
    pub(crate) fn matches(&self, target: &Upstream) -> bool {
        let endpoint = &target.known.endpoint;
        let has_host =
            without_brackets(endpoint.address.host.as_str()).eq_ignore_ascii_case(&self.host);
        let has_ip = self.ip.is_some() && self.ip == endpoint.ip();
        (has_host || has_ip) && self.port.is_none_or(|port| port == endpoint.address.port)
    }

    /// Returns the index of the instance among the targets of `route`, or `None` if it is not one
    /// of them.
    ///
    /// # Errors
    /// Fails if the name fits several targets.
    pub(crate) fn find(&self, route: &ActiveRoute) -> Result<Option<usize>, RequestFailure> {
        let upstreams = &route.payload.upstreams;
        let mut matching = (0..upstreams.len()).filter(|index| self.matches(&upstreams[*index]));

        let found = matching.next();
        if matching.next().is_some() {
            let why = "the replay's instance matches several targets";
            return Err(DelegationFault::Invalid.because(why));
        }
        Ok(found)
    }

    /// Like `find`, but only if the weight and the health check of the instance allow a request.
    pub(crate) fn find_usable(&self, route: &ActiveRoute) -> Option<usize> {
        let index = self.find(route).ok()??;
        let target = &route.payload.upstreams[index];
        (target.weight > 0 && !target.is_down() && !target.awaits_role()).then_some(index)
    }

    /// The failure of a request for this instance, unless it is exactly one target of `route`.
    pub(crate) fn mismatch(&self, route: &ActiveRoute) -> Option<RequestFailure> {
        let unknown = "the replay's instance is not a target of the rule";
        self.find(route)
            .and_then(|it| it.ok_or(DelegationFault::Unavailable.because(unknown)))
            .err()
    }
}

fn without_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_group_of_ipv6_address_is_not_a_port() {
        for (name, host, port) in [
            ("db-1", "db-1", None),
            ("db-1:80", "db-1", Some(80)),
            ("fd00::1:80", "fd00::1:80", None),
            ("[fd00::1:80]", "fd00::1:80", None),
            ("[fd00::1]:80", "fd00::1", Some(80)),
        ] {
            let instance = Instance::new(name, false);

            assert_eq!(&*instance.host, host, "{name}");
            assert_eq!(instance.port, port, "{name}");
        }
    }
}
