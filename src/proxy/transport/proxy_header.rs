//! Writes headers of the PROXY protocol, version 2. `listener/proxy_protocol.rs` reads them.

use std::net::{IpAddr, SocketAddr};

/// The first bytes of version 2.
pub(crate) const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";

/// Builds a header with the LOCAL command, for the node's own connections such as health checks.
pub(crate) fn of_node() -> Vec<u8> {
    [&SIGNATURE[..], &[0x20, 0, 0, 0]].concat()
}

/// Builds the header for a client's TCP connection. If the address families differ, both addresses
/// are written as IPv6.
pub(crate) fn of_client(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let as_v6 = |ip| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (family, addresses) = match [source, destination].map(|it| it.ip().to_canonical()) {
        [IpAddr::V4(from), IpAddr::V4(to)] => (0x11, [from.octets(), to.octets()].concat()),
        both => (0x21, both.map(as_v6).concat()),
    };

    let ports = [source, destination].map(|it| it.port().to_be_bytes()).concat();
    let length = (addresses.len() + ports.len()) as u8;
    [&SIGNATURE[..], &[0x21, family, 0, length], &addresses, &ports].concat()
}
