//! Finds the address at which other machines reach a control port.
//!
//! A port that listens on all interfaces has an address in each network of its machine. The right
//! address for a peer is the source address of a connection to that peer. This module sends no
//! packets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use tradewind_platform::os;

/// The addresses of one port.
#[derive(Clone, Copy, Debug)]
pub struct OwnAddress {
    /// The address that the operator configured, for a port behind NAT.
    configured: Option<SocketAddr>,
    bound: SocketAddr,
    /// Whether a port that listens on all interfaces accepts only IPv6.
    only_v6: bool,
}

impl OwnAddress {
    pub fn new(configured: Option<SocketAddr>, bound: SocketAddr, only_v6: bool) -> Self {
        OwnAddress { configured, bound, only_v6 }
    }

    /// Whether the port has an address in each network of its machine.
    pub fn varies(&self) -> bool {
        self.configured.is_none() && self.bound.ip().is_unspecified()
    }

    /// Returns the address at which the machine `other` reaches the port, or `None` if the port has
    /// no address in that network.
    pub fn towards(&self, other: SocketAddr) -> Option<SocketAddr> {
        if self.varies() { self.at(source_towards(other.ip())?) } else { Some(self.fixed()) }
    }

    /// Returns the address at which the remote end of a connection reaches this port. `local` is
    /// this machine's address on that connection.
    pub fn at(&self, local: IpAddr) -> Option<SocketAddr> {
        if !self.varies() {
            return Some(self.fixed());
        }

        let local = local.to_canonical();
        let is_served = if local.is_ipv4() { !self.only_v6 } else { self.bound.is_ipv6() };
        is_served.then(|| SocketAddr::new(local, self.bound.port()))
    }

    /// Guesses the port's address when no peer is known. Prefers the address on the default route,
    /// then an address in any network, then loopback.
    pub fn somewhere(&self) -> SocketAddr {
        if !self.varies() {
            return self.fixed();
        }

        let networks =
            [Ipv4Addr::new(192, 0, 2, 1).into(), Ipv6Addr::from(DOCUMENTATION_ADDRESS).into()];
        let known = networks.into_iter().chain(neighbouring_addresses());
        let mut own = known.filter_map(|ip| self.towards(SocketAddr::new(ip, 9)));

        let loopback = if self.only_v6 { Ipv6Addr::LOCALHOST.into() } else { LOCALHOST };
        let is_elsewhere = |at: &SocketAddr| !at.ip().is_loopback() && !is_link_local(at.ip());
        own.find(is_elsewhere).or_else(|| self.at(loopback)).unwrap_or(self.bound)
    }

    /// Whether this is an address of the port.
    pub fn is_own(&self, address: SocketAddr) -> bool {
        let ip = address.ip().to_canonical();
        let is_here = || ip.is_loopback() || source_towards(ip) == Some(ip);
        let is_bound = address == self.bound
            || self.bound.ip().is_unspecified() && address.port() == self.bound.port() && is_here();
        is_bound || Some(address) == self.configured
    }

    /// Whether `ip` may be advertised to some machine as the port's address.
    pub fn is_advertised(&self, ip: IpAddr) -> bool {
        self.towards(SocketAddr::new(ip, 9)).is_some_and(|own| own.ip() == ip)
    }

    fn fixed(&self) -> SocketAddr {
        self.configured.unwrap_or(self.bound)
    }
}

/// The address of this machine on the route to `other`. Connecting a UDP socket selects the route
/// and sends no packet.
pub fn source_towards(other: IpAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((other, 9)).ok()?;
    socket.local_addr().ok().map(|at| at.ip()).filter(|ip| !ip.is_unspecified())
}

/// Returns an address in each network in which this machine has an interface. Works only on Linux.
fn neighbouring_addresses() -> Vec<IpAddr> {
    let routes = os::read_proc("net/route").unwrap_or_default();
    let networks = routes.lines().skip(1).filter_map(|line| {
        let number = u32::from_str_radix(line.split_whitespace().nth(1)?, 16).ok()?;
        let [a, b, c, d] = number.to_ne_bytes();
        (number != 0).then(|| IpAddr::from([a, b, c, d | 1]))
    });

    let own = os::read_proc("net/if_inet6").unwrap_or_default();
    let addresses = own.lines().filter_map(|line| {
        let number = u128::from_str_radix(line.split_whitespace().next()?, 16).ok()?;
        Some(IpAddr::from(Ipv6Addr::from_bits(number)))
    });

    networks.chain(addresses).collect()
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// An IPv6 documentation address (RFC 3849; RFC 5737 has those of IPv4), used only to select the
/// default route.
const DOCUMENTATION_ADDRESS: [u16; 8] = [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1];

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn wildcard_listener_advertises_local_address_of_connection() {
        let own = OwnAddress::new(None, at("0.0.0.0:7500"), false);
        assert_eq!(own.at([10, 0, 0, 2].into()), Some(at("10.0.0.2:7500")));
        assert_eq!(own.at("::ffff:10.0.0.2".parse().unwrap()), Some(at("10.0.0.2:7500")));
        assert_eq!(own.at("fd00::2".parse().unwrap()), None, "it has no IPv6");
        assert_eq!(own.towards(at("127.0.0.1:7501")), Some(at("127.0.0.1:7500")));

        let both = OwnAddress::new(None, at("[::]:7500"), false);
        assert_eq!(both.at("fd00::2".parse().unwrap()), Some(at("[fd00::2]:7500")));
        assert_eq!(both.at([10, 0, 0, 2].into()), Some(at("10.0.0.2:7500")));

        let six = OwnAddress::new(None, at("[::]:7500"), true);
        assert_eq!(six.at([10, 0, 0, 2].into()), None);

        for own in [own, both, six] {
            assert!(!own.somewhere().ip().is_unspecified(), "{own:?}");
            assert!(own.is_own(own.somewhere()) && !own.is_own(at("127.0.0.1:7501")));
        }
    }

    #[test]
    fn configured_address_is_advertised_to_all_peers() {
        let nat = Some(at("203.0.113.1:17500"));
        for own in [
            OwnAddress::new(nat, at("0.0.0.0:7500"), false),
            OwnAddress::new(None, at("203.0.113.1:17500"), false),
        ] {
            assert_eq!(own.towards(at("127.0.0.1:7501")), nat);
            assert_eq!(own.at([10, 0, 0, 2].into()), nat);
            assert_eq!((Some(own.somewhere()), own.is_own(own.somewhere())), (nat, true));
        }
    }
}
