//! Queries the kernel for the state of a TCP connection (sock_diag(7)). The state shows, for
//! example, whether a peer has only stopped reading or is gone.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags};

use crate::os;

/// What a TCP connection waits for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TcpWaitState {
    /// The peer has acknowledged all bytes.
    Nothing,
    /// Sent bytes are unacknowledged. Holds the number of retransmissions.
    Acknowledgement(u8),
    /// The peer's receive window is full. Holds the number of unanswered window probes (RFC 9293,
    /// section 3.8.6.1).
    Window(u8),
    /// The peer has acknowledged all bytes, but not the last keep-alive probe. Holds the number of
    /// unanswered probes.
    KeepAlive(u8),
}

/// The traffic counters of a TCP connection, summed over both directions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    pub delivered_bytes: u64,
    /// The number of packets that were retransmitted or arrived out of order.
    pub disturbed_packets: u32,
    /// The bytes in the send buffer that have not been sent yet.
    pub unsent_bytes: u32,
}

/// What the connection between these addresses waits for.
pub(super) fn waiting(local: SocketAddr, peer: SocketAddr) -> io::Result<TcpWaitState> {
    let reply = ask::<REPLY_BYTES>(local, peer, 0)?;
    let count = reply[TIMER_AT + 1];
    Ok(match reply[TIMER_AT] {
        RETRANSMISSION_TIMER => TcpWaitState::Acknowledgement(count),
        ZERO_WINDOW_TIMER => TcpWaitState::Window(count),
        KEEP_ALIVE_TIMER if count > 0 => TcpWaitState::KeepAlive(count),
        _ => TcpWaitState::Nothing,
    })
}

/// Returns how many bytes of a connection are unsent or unacknowledged. A FIN counts as one byte.
pub(super) fn send_queue(local: SocketAddr, peer: SocketAddr) -> io::Result<u32> {
    let [.., a, b, c, d] = ask::<REPLY_BYTES>(local, peer, 0)?;
    Ok(u32::from_ne_bytes([a, b, c, d]))
}

/// The smoothed round-trip time of the connection between these addresses.
pub(super) fn round_trip(local: SocketAddr, peer: SocketAddr) -> Option<Duration> {
    let micros = u32::from_ne_bytes(field(&tcp_info(local, peer)?, ROUND_TRIP_AT)?);
    Some(Duration::from_micros(micros.into()))
}

/// The counters of the connection between these addresses. They need Linux 5.4.
pub fn counters(local: SocketAddr, peer: SocketAddr) -> Option<Counters> {
    let info = tcp_info(local, peer)?;
    let small = |at| field(&info, at).map(u32::from_ne_bytes);
    let large = |at| field(&info, at).map(u64::from_ne_bytes);
    Some(Counters {
        delivered_bytes: large(BYTES_ACKED_AT)? + large(BYTES_RECEIVED_AT)?,
        disturbed_packets: small(TOTAL_RETRANS_AT)?.wrapping_add(small(RCV_OOOPACK_AT)?),
        unsent_bytes: small(NOTSENT_BYTES_AT)?,
    })
}

fn field<const N: usize>(info: &[u8], at: usize) -> Option<[u8; N]> {
    info.get(at..)?.first_chunk().copied()
}

fn tcp_info(local: SocketAddr, peer: SocketAddr) -> Option<Vec<u8>> {
    let reply = ask::<EXTENDED_REPLY_BYTES>(local, peer, 1 << (INET_DIAG_INFO - 1)).ok()?;

    // Each attribute begins with its length and its type (rtnetlink(7)).
    let mut attributes = &reply[ATTRIBUTES_AT..];
    while let Some((&[a, b, c, d], content)) = attributes.split_first_chunk() {
        let length = usize::from(u16::from_ne_bytes([a, b]));
        if u16::from_ne_bytes([c, d]) == INET_DIAG_INFO {
            return Some(content[..length.saturating_sub(4).min(content.len())].to_vec());
        }
        attributes = attributes.get(length.max(1).next_multiple_of(4)..)?;
    }
    None
}

/// Queries the kernel about a connection, and returns the first `N` bytes of the reply.
/// `extensions` has a bit for each requested attribute.
fn ask<const N: usize>(local: SocketAddr, peer: SocketAddr, extensions: u8) -> io::Result<[u8; N]> {
    let kernel = os::sock_diag_socket()?;
    net::send(&kernel, &request(local, peer, extensions), SendFlags::DONTWAIT)?;

    // The kernel replies during `send`, so there is no need to wait.
    let mut reply = [0; N];
    net::recv(&kernel, &mut reply, RecvFlags::DONTWAIT)?;
    if reply[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(reply)
}

/// Encodes the query for one connection: an `nlmsghdr` followed by an `inet_diag_req_v2`.
fn request(local: SocketAddr, peer: SocketAddr, extensions: u8) -> Vec<u8> {
    let address = |at: SocketAddr| match at.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let sequence_and_port = [0; 8];
    let all_states = [0xff; 4];
    let any_interface = [0; 4];
    let no_cookie = [0xff; 8];

    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_port,
        &[family.as_raw() as u8, IPPROTO_TCP, extensions, 0],
        &all_states,
        &local.port().to_be_bytes(),
        &peer.port().to_be_bytes(),
        &address(local),
        &address(peer),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

const REQUEST_BYTES: u32 = 72;
/// The size of `nlmsghdr` plus `inet_diag_msg` up to the end of `idiag_wqueue`.
const REPLY_BYTES: usize = 80;
/// The offset of `idiag_timer` in a reply. The next byte is `idiag_retrans`.
const TIMER_AT: usize = 18;
/// The offset of a reply's attributes, which follow `inet_diag_msg`.
const ATTRIBUTES_AT: usize = 88;
const EXTENDED_REPLY_BYTES: usize = 512;
/// The type of the attribute that holds `tcp_info`. The `_AT` constants below are offsets within
/// that struct.
const INET_DIAG_INFO: u16 = 2;
const ROUND_TRIP_AT: usize = 68;
const TOTAL_RETRANS_AT: usize = 100;
const BYTES_ACKED_AT: usize = 120;
const BYTES_RECEIVED_AT: usize = 128;
const NOTSENT_BYTES_AT: usize = 144;
const RCV_OOOPACK_AT: usize = 224;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const RETRANSMISSION_TIMER: u8 = 1;
const KEEP_ALIVE_TIMER: u8 = 2;
const ZERO_WINDOW_TIMER: u8 = 4;

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn sock_diag_reports_zero_window_when_peer_stops_reading() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let _client = TcpStream::connect(local).unwrap();
        let (mut server, peer) = listener.accept().unwrap();
        assert_eq!(waiting(local, peer).unwrap(), TcpWaitState::Nothing);
        server.set_write_timeout(Some(Duration::from_millis(10))).unwrap();
        let begun = Instant::now();
        while waiting(local, peer).unwrap() != TcpWaitState::Window(0) {
            let _ = server.write(&[0; 1 << 16]);
            assert!(begun.elapsed() < Duration::from_mins(1));
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn sock_diag_reports_received_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(local).unwrap();
        let (server, peer) = listener.accept().unwrap();
        client.write_all(&[0; 500]).unwrap();
        server.peek(&mut [0]).unwrap();

        let counted = counters(local, peer).unwrap();
        assert_eq!(
            (counted.delivered_bytes, counted.disturbed_packets, counted.unsent_bytes),
            (500, 0, 0)
        );
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn sock_diag_reports_rtt_after_handshake() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(peer).unwrap();
        assert!(round_trip(client.local_addr().unwrap(), peer) > Some(Duration::ZERO));
    }
}
