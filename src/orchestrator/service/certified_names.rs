//! The names in a node's certificate, for clients such as curl that verify a host name.
//!
//! A node must not be able to impersonate an orchestrator or another node. A certificate therefore
//! never has a host name that the node chose, and has an IP address only if the node has connected
//! from it.

use std::net::IpAddr;
use std::time::Duration;

use tradewind_control::port::own_address::source_towards;
use tradewind_identity::authority::NODE_HOST;

/// Returns the certificate names for a node that advertises `peer_ip` and calls from `source`.
/// `orchestrators` are given as `HOST:PORT`.
pub(super) async fn of_node(
    peer_ip: &str,
    source: IpAddr,
    orchestrators: &[String],
) -> Vec<String> {
    let source = source.to_canonical();
    let is_proven = peer_ip.parse().is_ok_and(|ip: IpAddr| ip.to_canonical() == source);
    let is_named =
        is_proven && (source.is_loopback() || !is_of_orchestrator(source, orchestrators).await);
    std::iter::once(NODE_HOST.to_owned()).chain(is_named.then(|| source.to_string())).collect()
}

/// Whether `ip` belongs to this machine, or is the advertised address of an orchestrator. Nodes may
/// seem to call from such an address, for example if it is a load balancer.
async fn is_of_orchestrator(ip: IpAddr, orchestrators: &[String]) -> bool {
    let is_advertised = async {
        for orchestrator in orchestrators {
            let mut addresses = tokio::net::lookup_host(orchestrator).await.into_iter().flatten();
            if addresses.any(|address| address.ip().to_canonical() == ip) {
                return true;
            }
        }
        false
    };

    source_towards(ip) == Some(ip)
        || tokio::time::timeout(LOOKUP_TIMEOUT, is_advertised).await.unwrap_or(true)
}

/// The timeout for resolving the orchestrators' names. It is shorter than a node's wait for its
/// certificate.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn node_certificate_includes_only_verified_advertised_address() {
        let orchestrators =
            ["127.0.0.1:7400", "192.0.2.1:7400", "[2001:db8::1]:7400"].map(String::from);
        for (advertised, source, named) in [
            ("192.0.2.7", "192.0.2.7", Some("192.0.2.7")),
            ("192.0.2.7", "::ffff:192.0.2.7", Some("192.0.2.7")),
            ("2001:db8::7", "2001:db8::7", Some("2001:db8::7")),
            ("127.0.0.1", "127.0.0.1", Some("127.0.0.1")),
            ("192.0.2.8", "192.0.2.7", None),
            ("127.0.0.1", "192.0.2.7", None),
            ("", "192.0.2.7", None),
            ("localhost", "127.0.0.1", None),
            ("192.0.2.1", "192.0.2.1", None),
            ("2001:db8::1", "2001:db8::1", None),
        ] {
            let names = of_node(advertised, source.parse().unwrap(), &orchestrators).await;
            let expected: Vec<_> = std::iter::once(NODE_HOST).chain(named).collect();
            assert_eq!(names, expected, "{advertised} from {source}");
        }
    }
}
