//! Tells a peer that only reads nothing from one that is gone, by asking the kernel (sock_diag(7)).

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// What a TCP connection waits for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    /// The peer has acknowledged all bytes.
    Nothing,
    /// An acknowledgement of bytes that were retransmitted so often.
    Acknowledgement(u8),
    /// Room in the peer's receive window, so many of whose probes are unanswered (RFC 9293, section
    /// 3.8.6.1).
    Window(u8),
    /// The answer to so many keep-alive probes, at least one. The peer has acknowledged all bytes.
    KeepAlive(u8),
}

/// What the connection between these addresses waits for.
pub(super) fn waiting(local: SocketAddr, peer: SocketAddr) -> io::Result<Waiting> {
    let reply = ask(local, peer)?;
    let count = reply[TIMER_AT + 1];
    Ok(match reply[TIMER_AT] {
        RETRANSMISSION_TIMER => Waiting::Acknowledgement(count),
        ZERO_WINDOW_TIMER => Waiting::Window(count),
        KEEP_ALIVE_TIMER if count > 0 => Waiting::KeepAlive(count),
        _ => Waiting::Nothing,
    })
}

/// The bytes of that connection that are unsent or unacknowledged. A FIN counts as one.
pub(super) fn send_queue(local: SocketAddr, peer: SocketAddr) -> io::Result<u32> {
    let [.., a, b, c, d] = ask(local, peer)?;
    Ok(u32::from_ne_bytes([a, b, c, d]))
}

fn ask(local: SocketAddr, peer: SocketAddr) -> io::Result<[u8; REPLY_BYTES]> {
    let kernel = net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    net::send(&kernel, &request(local, peer), SendFlags::DONTWAIT)?;
    // The kernel answers during the call above.
    let mut reply = [0; REPLY_BYTES];
    net::recv(&kernel, &mut reply, RecvFlags::DONTWAIT)?;
    if reply[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(reply)
}

/// `nlmsghdr` and `inet_diag_req_v2` for one connection.
fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let address = |at: SocketAddr| match at.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let (sequence_and_port, all_states, any_interface, no_cookie) =
        ([0; 8], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_port,
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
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
/// `nlmsghdr`, and `inet_diag_msg` up to the end of `idiag_wqueue`.
const REPLY_BYTES: usize = 80;
/// The position of `idiag_timer`, which `idiag_retrans` follows.
const TIMER_AT: usize = 18;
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
    fn a_peer_that_reads_nothing_answers_the_probes_of_its_window() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let _client = TcpStream::connect(local).unwrap();
        let (mut server, peer) = listener.accept().unwrap();
        assert_eq!(waiting(local, peer).unwrap(), Waiting::Nothing);
        server.set_write_timeout(Some(Duration::from_millis(10))).unwrap();
        let begun = Instant::now();
        while waiting(local, peer).unwrap() != Waiting::Window(0) {
            let _ = server.write(&[0; 1 << 16]);
            assert!(begun.elapsed() < Duration::from_secs(60));
        }
    }
}
