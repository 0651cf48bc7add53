//! The peer address that this node reports to orchestrators, which pass it on to other nodes.
//!
//! Peers in another network get a different address: see `peers/client.rs`.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use tradewind_control::port::own_address::OwnAddress;
use tradewind_model::ids::PeerAddr;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::follow::Hello;

use super::address_policy::PeerPolicy;

/// Chooses the peer address that this node reports to orchestrators.
#[derive(Clone, Debug)]
pub(crate) struct AnnouncedAddress {
    own: OwnAddress,
    /// The peer address derived from the local end of an earlier connection. It is kept while this
    /// machine has it, so that all orchestrators know the node by the same address.
    shown: Arc<Mutex<Option<SocketAddr>>>,
}

impl AnnouncedAddress {
    pub(crate) fn new(own: OwnAddress) -> AnnouncedAddress {
        AnnouncedAddress { own, shown: Arc::default() }
    }

    /// Returns the policy for peer addresses that come from an orchestrator.
    pub(crate) fn policy(&self) -> PeerPolicy {
        PeerPolicy::new(self.own, Vec::new())
    }

    /// Sets the peer address in a `Hello`. `local` is the local address of the connection to the
    /// orchestrator.
    pub(crate) fn complete(&self, hello: &mut Hello, local: Option<IpAddr>) {
        let mut shown = self.shown.locked();
        if self.own.varies() && shown.is_none_or(|at| !self.own.is_own(at)) {
            let local = local.filter(|ip| !ip.to_canonical().is_loopback());
            *shown = local.and_then(|ip| self.own.at(ip));
        }

        match *shown {
            Some(at) => hello.peer_address = Some(PeerAddr(at)),
            // If the orchestrator runs on this machine, peers can use its address to reach the
            // node.
            None => hello.beside_orchestrator = self.own.varies(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples::hello;

    use super::*;

    /// What is reported to the orchestrator, and whether the node is beside it.
    fn announcement(announced: &AnnouncedAddress, local: &str) -> (Option<PeerAddr>, bool) {
        let mut message = hello("a");
        announced.complete(&mut message, local.parse().ok());
        (message.peer_address, message.beside_orchestrator)
    }

    #[test]
    fn wildcard_listener_announces_local_address_of_connection() {
        let of = |bound: &str| {
            AnnouncedAddress::new(OwnAddress::new(None, bound.parse().unwrap(), false))
        };
        let everywhere = of("[::]:7500");

        assert_eq!(
            announcement(&everywhere, "127.0.0.1"),
            (None, true),
            "that is no address for others"
        );

        let address = PeerAddr::parse("http://192.0.2.7:7500");
        assert_eq!(announcement(&everywhere, "::ffff:192.0.2.7"), (address, false));

        let moved = PeerAddr::parse("http://192.0.2.8:7500");
        assert_eq!(
            announcement(&everywhere, "192.0.2.8"),
            (moved, false),
            "the machine has the first no more"
        );

        assert_eq!(
            announcement(&of("10.0.0.1:7500"), "192.0.2.8"),
            (None, false),
            "the engine knows it"
        );
    }
}
