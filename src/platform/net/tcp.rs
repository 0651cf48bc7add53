//! Socket options for connections of clients and to targets.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream};

use super::sock_diag::{self, Waiting};
pub use super::sock_diag::{Counters, counters};
use crate::os;

/// Connects without completing the handshake, so that the server's application sees nothing. MySQL, for
/// example, blocks an address after 100 connections without a login.
///
/// The kernel holds back the last ACK for 200 ms. Dropping the stream within that time resets it instead.
pub async fn connect_unseen(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // Without the options, the server sees an empty connection.
    if os::delay_acknowledgements(socket.as_fd()).is_ok() {
        let _ = sockopt::set_socket_linger(&socket, Some(Duration::ZERO));
    }
    socket.connect(address).await
}

/// Enables TCP keep-alive probes (RFC 9293, section 3.8.4): the kernel ends a connection whose peer
/// does not respond. Without them a tunnel to a machine that is gone would stay open for ever. The
/// process is not woken for the probes. Accepted connections inherit the options from their
/// listener (Linux).
pub(crate) fn enable_keep_alive(socket: impl AsFd) {
    set_keep_alive(socket, PROBE_AFTER, PROBE_EACH, PROBES);
}

/// Enables early and frequent keep-alive probes on a connection with a target or another node, so that
/// [`unanswered`] shows its silence. Its client cannot notice that, because this node acknowledges the
/// client's packets. The kernel itself gives up only after two minutes.
pub fn enable_quick_keep_alive(socket: impl AsFd) {
    set_keep_alive(socket, QUICK_PROBE_AFTER, QUICK_PROBE_EACH, QUICK_PROBES);
}

fn set_keep_alive(socket: impl AsFd, after: Duration, interval: Duration, probes: u32) {
    // Where an option is not supported the system's default applies.
    let _ = sockopt::set_tcp_keepidle(&socket, after);
    let _ = sockopt::set_tcp_keepintvl(&socket, interval);
    let _ = sockopt::set_tcp_keepcnt(&socket, probes);
    let _ = sockopt::set_socket_keepalive(&socket, true);
}

/// Ends connections whose peer has not acknowledged sent bytes for a while: keep-alive
/// probes are only sent while there are none, and the kernel repeats these for a quarter of an hour.
/// For clients only: it also ends a connection whose peer reads nothing, which a target may do for
/// longer.
pub fn limit_unacknowledged(socket: impl AsFd) {
    os::set_user_timeout(socket.as_fd(), UNACKNOWLEDGED);
}

/// Lets a client that has read nothing for so long pause a little longer, if its machine still answers.
/// Call it every few seconds, and `limit_unacknowledged` once it returns false.
///
/// The kernel probes at the latest when the timeout that it knew would have ended. A client that
/// disappears is therefore dropped within three leases, although one probe may get lost.
pub fn extend_pause(socket: &TcpStream, paused: Duration) -> bool {
    let is_paused = matches!(waiting(socket), Some(Waiting::Window(0 | 1)));
    if is_paused {
        os::set_user_timeout(socket.as_fd(), (paused + PAUSE_LEASE).max(UNACKNOWLEDGED));
    }
    is_paused
}

/// How many retransmission timeouts have passed since the peer last acknowledged something. A peer that only
/// reads nothing has missed none. Returns `None` if no bytes are outstanding.
pub fn missed_acknowledgements(socket: &TcpStream) -> Option<u32> {
    // If the kernel does not say, some may be.
    match waiting(socket).map_or(Unanswered::Bytes(0), Unanswered::from) {
        Unanswered::Bytes(misses) => Some(misses),
        Unanswered::KeepAlive(_) => None,
    }
}

/// What the peer of a connection has not acknowledged, and how often in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// Bytes are outstanding; see [`missed_acknowledgements`].
    Bytes(u32),
    /// No bytes are outstanding, and so many keep-alive probes.
    KeepAlive(u32),
}

impl From<Waiting> for Unanswered {
    fn from(waiting: Waiting) -> Unanswered {
        match waiting {
            Waiting::Nothing => Unanswered::KeepAlive(0),
            Waiting::KeepAlive(probes) => Unanswered::KeepAlive(probes.into()),
            Waiting::Acknowledgement(retransmissions) => Unanswered::Bytes(retransmissions.into()),
            // The answer to the last probe may be on its way.
            Waiting::Window(probes) => Unanswered::Bytes(probes.saturating_sub(1).into()),
        }
    }
}

/// What the connection between these addresses waits for; nothing if the kernel does not say.
pub fn unanswered(local: SocketAddr, peer: SocketAddr) -> Unanswered {
    sock_diag::waiting(local, peer).unwrap_or(Waiting::Nothing).into()
}

/// The bytes that the kernel has yet to deliver to the peer; 0 if it does not say.
pub fn undelivered(socket: &TcpStream) -> u32 {
    let (Ok(local), Ok(peer)) = (socket.local_addr(), socket.peer_addr()) else { return 0 };
    sock_diag::send_queue(local, peer).unwrap_or(0)
}

/// Whether the kernel has ended the connection, such as after keep-alive probes that met a reset or
/// no answer. Reading does not show that once the peer has sent its FIN.
pub fn has_ended(socket: &TcpStream) -> bool {
    socket.peer_addr().is_err()
}

/// The round trip as the kernel measures it, which a busy process does not lengthen.
pub fn round_trip(socket: &TcpStream) -> Option<Duration> {
    sock_diag::round_trip(socket.local_addr().ok()?, socket.peer_addr().ok()?)
}

fn waiting(socket: &TcpStream) -> Option<Waiting> {
    sock_diag::waiting(socket.local_addr().ok()?, socket.peer_addr().ok()?).ok()
}

/// Leaves the unsent bytes of a socket that is about to be closed to the kernel's own limits for orphans.
pub fn deliver_after_close(socket: &TcpStream) {
    os::set_user_timeout(socket.as_fd(), Duration::ZERO);
}

/// Keeps the unsent part of the send buffer small. The node then notices that a slow client reads, and
/// other HTTP/2 frames do not wait behind megabytes of a download. Bytes in flight are not limited.
pub fn limit_unsent(socket: impl AsFd) {
    os::set_unsent_limit(socket.as_fd(), UNSENT_BYTES);
}

/// Raises the limit of `limit_unsent` to so many bytes.
pub fn allow_unsent(socket: &TcpStream, bytes: u32) {
    os::set_unsent_limit(socket.as_fd(), bytes);
}

const UNSENT_BYTES: u32 = 128 << 10;
/// Half of three minutes, because a write at the end of such a silence begins it anew.
const UNACKNOWLEDGED: Duration = Duration::from_secs(90);
const PAUSE_LEASE: Duration = Duration::from_secs(25);
/// Silence before the first probe: less than the minutes after which firewalls and load balancers
/// forget a connection.
const PROBE_AFTER: Duration = Duration::from_secs(60);
/// Time between probes without a response.
const PROBE_EACH: Duration = Duration::from_secs(15);
/// Probes without a response that end the connection: two minutes after the last segment.
const PROBES: u32 = 4;
/// The silence before the first probe of [`enable_quick_keep_alive`].
pub const QUICK_PROBE_AFTER: Duration = Duration::from_secs(10);
const QUICK_PROBE_EACH: Duration = Duration::from_secs(1);
const QUICK_PROBES: u32 = 115;
#[cfg(test)]
pub(crate) const PROBED: (bool, Duration, Duration, u32) = (true, PROBE_AFTER, PROBE_EACH, PROBES);
