//! Forwards datagrams between two processes during a hot restart, in which the new process reads
//! the sockets and the old process still has connections.
//!
//! The bridge is a pair of Unix sockets that preserve message boundaries and report when the other
//! process exits. Each message is a fixed-length head followed by the datagram.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};

use quinn::udp::{EcnCodepoint, RecvMeta};
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::steering::DatagramSteering;

/// This process's end of the socket pair that connects it to the other process.
#[derive(Debug)]
pub(crate) struct Bridge(OwnedFd);

impl Bridge {
    /// Starts a thread that forwards the datagrams from the other process until that process exits.
    pub(crate) fn start(end: OwnedFd, steering: &Arc<DatagramSteering>) -> io::Result<Arc<Bridge>> {
        let bridge = Arc::new(Bridge(end));

        let reading = bridge.clone();
        let steering = Arc::downgrade(steering);
        let thread = std::thread::Builder::new().name("datagrams".to_string());
        thread.spawn(move || reading.run(&steering))?;

        Ok(bridge)
    }

    fn run(self: Arc<Self>, steering: &Weak<DatagramSteering>) {
        let mut message = vec![0; HEAD_BYTES + DATAGRAM_MAX];
        loop {
            let received = recv(&self.0, &mut message[..], RecvFlags::empty());
            let Some(steering) = steering.upgrade() else { return };

            match received {
                Ok((length, _)) if length > 0 => {
                    if let Some((about, datagram)) = parse(&message[..length]) {
                        steering.pass_on(about, datagram);
                    }
                }
                Err(rustix::io::Errno::INTR) => {}
                _ => return steering.forget(&self),
            }
        }
    }

    /// Sends a datagram to the other process. The datagram is lost if that process reads too
    /// slowly.
    pub(crate) fn send(&self, about: &RecvMeta, datagram: &[u8]) {
        let message = [&head(about)[..], datagram].concat();
        let _ = send(&self.0, &message, SendFlags::DONTWAIT);
    }
}

/// Encodes a datagram's source address and port, its destination address and its ECN mark.
fn head(about: &RecvMeta) -> [u8; HEAD_BYTES] {
    let octets = |address: IpAddr| match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };

    let mut head = [0; HEAD_BYTES];
    head[..16].copy_from_slice(&octets(about.addr.ip()));
    head[16..18].copy_from_slice(&about.addr.port().to_be_bytes());
    if let Some(address) = about.dst_ip {
        head[18..34].copy_from_slice(&octets(address));
    }
    head[34] = about.ecn.map_or(0, |mark| mark as u8);

    // The last byte holds flags: 1 for an IPv4 source, 2 for an IPv4 destination, and 8 for no
    // destination.
    let is_v4 = |address: IpAddr| u8::from(address.is_ipv4());
    head[35] = is_v4(about.addr.ip()) | about.dst_ip.map_or(4, is_v4) << 1;
    head
}

fn parse(message: &[u8]) -> Option<(RecvMeta, &[u8])> {
    let (head, datagram) = message.split_at_checked(HEAD_BYTES)?;
    let address = |octets: &[u8], is_v4: bool| {
        let address = Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?);
        let v4 = if is_v4 { address.to_ipv4_mapped() } else { None };
        Some(v4.map_or(IpAddr::V6(address), IpAddr::V4))
    };

    let port = u16::from_be_bytes([head[16], head[17]]);
    let from = address(&head[..16], head[35] & 1 != 0)?;
    let has_destination = head[35] & 8 == 0;
    let to = if has_destination { address(&head[18..34], head[35] & 2 != 0) } else { None };

    let about = RecvMeta {
        addr: SocketAddr::new(from, port),
        len: datagram.len(),
        stride: datagram.len(),
        ecn: EcnCodepoint::from_bits(head[34]),
        dst_ip: to,
    };
    Some((about, datagram))
}

const HEAD_BYTES: usize = 36;
const DATAGRAM_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_datagram_preserves_its_metadata() {
        let v4: IpAddr = "192.0.2.1".parse().unwrap();
        let mapped: IpAddr = "::ffff:192.0.2.1".parse().unwrap();
        for (from, to) in [(v4, Some(v4)), (mapped, Some(mapped)), (mapped, None)] {
            let about = RecvMeta {
                addr: SocketAddr::new(from, 4_433),
                len: 4,
                stride: 4,
                ecn: EcnCodepoint::from_bits(2),
                dst_ip: to,
            };
            let message = [&head(&about)[..], b"data"].concat();
            let (read, datagram) = parse(&message).unwrap();
            assert_eq!(format!("{read:?}"), format!("{about:?}"));
            assert_eq!(datagram, b"data");
        }
        assert!(parse(b"short").is_none());
    }
}
