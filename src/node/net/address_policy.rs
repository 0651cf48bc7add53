//! Which learned addresses a node may contact as peers.
//!
//! A peer can list any address. Without this check, one digest could make every node of a fleet
//! connect to an address that an attacker chose. Addresses from the configuration are always
//! allowed.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use tradewind_control::port::own_address::OwnAddress;
use tradewind_model::ids::PeerAddr;

/// Checks learned peer addresses.
#[derive(Debug)]
pub(crate) struct PeerPolicy {
    own: OwnAddress,
    /// Whether this node's peer port is bound to loopback, or its machine has no network.
    on_loopback: bool,
    configured: ArcSwap<Vec<PeerAddr>>,
}

impl PeerPolicy {
    /// Creates the policy for a node whose peer port is at `own`. The `configured` peers are always
    /// allowed.
    pub(crate) fn new(own: OwnAddress, configured: Vec<PeerAddr>) -> PeerPolicy {
        let on_loopback = own.somewhere().ip().is_loopback();
        PeerPolicy { own, on_loopback, configured: ArcSwap::from_pointee(configured) }
    }

    /// Replaces the configured peers after their names were resolved again.
    pub(crate) fn set_configured(&self, configured: Vec<PeerAddr>) {
        self.configured.store(Arc::new(configured));
    }

    /// The configured peers whose addresses are known.
    pub(crate) fn configured(&self) -> Arc<Vec<PeerAddr>> {
        self.configured.load_full()
    }

    pub(crate) fn allows(&self, address: PeerAddr) -> bool {
        if self.configured.load().contains(&address) {
            return true;
        }
        self.allows_host(address.0.ip()) && address.0.port() >= 1024 && !self.own.is_own(address.0)
    }

    /// Whether another node of the fleet can have this IP address.
    pub(crate) fn allows_host(&self, ip: IpAddr) -> bool {
        let configured = self.configured.load();

        // An IPv4-mapped IPv6 address reaches the same host as the IPv4 address.
        let ip = ip.to_canonical();
        let local = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let unusable = ip.is_unspecified() || ip.is_multicast() || local;

        // A node that listens on all interfaces allows loopback peers only if the operator has
        // configured such a peer.
        let is_reached = if ip.is_loopback() {
            let is_on_loopback = |peer: &PeerAddr| peer.0.ip().to_canonical().is_loopback();
            self.on_loopback || self.own.varies() && configured.iter().any(is_on_loopback)
        } else {
            !self.on_loopback || self.own.varies()
        };
        !unusable && is_reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plausible_peer_addresses_are_allowed() {
        let at = |url: &str| PeerAddr::parse(url).unwrap();
        let own = |text: &str| OwnAddress::new(None, text.parse().unwrap(), false);
        let policy = PeerPolicy::new(own("10.0.0.1:7500"), vec![at("http://127.0.0.1:1")]);

        assert!(policy.allows(at("http://10.9.9.9:7500")));
        assert!(policy.allows(at("http://127.0.0.1:1")), "configured by the operator");
        for bad in [
            "http://127.0.0.1:7500",
            "http://169.254.169.254:8080",
            "http://10.0.0.2:80",
            "http://0.0.0.0:7500",
            "http://224.0.0.1:7500",
            "http://[fe80::1]:7500",
            "http://[::ffff:127.0.0.1]:7500",
            "http://[::ffff:169.254.169.254]:7500",
        ] {
            assert!(!policy.allows(at(bad)), "{bad}");
        }

        let everywhere = |seed| PeerPolicy::new(own("0.0.0.0:7500"), vec![at(seed)]);
        let beside = everywhere("http://127.0.0.1:7501");
        for good in ["http://127.0.0.1:7502", "http://10.9.9.9:7500"] {
            assert!(beside.allows(at(good)), "{good}");
        }
        assert!(!beside.allows(at("http://127.0.0.1:7500")), "the node itself");
    }
}
