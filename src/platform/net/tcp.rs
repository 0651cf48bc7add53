//! Socket options for connections from clients and to targets.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpSocket, TcpStream};

use super::sock_diag::{self, TcpWaitState};
pub use super::sock_diag::{Counters, counters};
use crate::os;

/// Connects without completing the TCP handshake, so that the server's application does not notice.
/// This matters for MySQL, for example, which blocks an address after 100 connections without a
/// login.
///
/// The kernel holds back the handshake's last ACK for 200 ms. If the stream is dropped within that
/// time, a reset is sent instead.
pub async fn connect_unseen(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    // A failure to set these options only means that the server sees an empty connection.
    if os::delay_acknowledgements(socket.as_fd()).is_ok() {
        let _ = sockopt::set_socket_linger(&socket, Some(Duration::ZERO));
    }
    socket.connect(address).await
}

/// Enables TCP keep-alive probes (RFC 9293, section 3.8.4), so that the kernel closes a connection
/// whose peer does not respond.
///
/// Without probes, a tunnel to a machine that is gone would stay open for ever. The probes do not
/// wake the process. On Linux, accepted connections inherit the options from their listener.
pub(crate) fn enable_keep_alive(socket: impl AsFd) {
    set_keep_alive(socket, PROBE_AFTER, PROBE_EACH, PROBES);
}

/// Enables early and frequent keep-alive probes on a connection with a target or another node, so
/// that [`unanswered`] detects a silent peer.
///
/// The node must detect this itself. Its client cannot, because the node keeps acknowledging the
/// client's packets, and the kernel gives up only after two minutes.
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

/// Makes the kernel close a connection whose peer leaves sent bytes unacknowledged for too long.
///
/// Keep-alive probes do not cover this case: they are only sent while no bytes are outstanding, and
/// the kernel retransmits for a quarter of an hour.
///
/// Use this only for clients. It also closes a connection whose peer stops reading, and a target
/// may pause for longer.
pub fn limit_unacknowledged(socket: impl AsFd) {
    os::set_user_timeout(socket.as_fd(), UNACKNOWLEDGED);
}

/// Extends the timeout of a client that has read nothing for `paused`, if its machine still answers
/// TCP window probes. Returns whether it did. Call this every few seconds, and call
/// `limit_unacknowledged` once it returns false.
///
/// Each call extends the timeout to `PAUSE_LEASE` from now, and the kernel sends its next probe by
/// then. One lost probe is tolerated, so a client that disappears is dropped within three times
/// `PAUSE_LEASE`.
pub fn extend_pause(socket: &TcpStream, paused: Duration) -> bool {
    let is_paused = matches!(waiting(socket), Some(TcpWaitState::Window(0 | 1)));
    if is_paused {
        os::set_user_timeout(socket.as_fd(), (paused + PAUSE_LEASE).max(UNACKNOWLEDGED));
    }
    is_paused
}

/// Returns how many retransmission timeouts have passed since the peer's last acknowledgement, or
/// `None` if no bytes are outstanding. The count is zero for a peer that has only stopped reading.
pub fn missed_acknowledgements(socket: &TcpStream) -> Option<u32> {
    // If the kernel does not report the state, assume that bytes are outstanding.
    match waiting(socket).map_or(Unacknowledged::Bytes(0), Unacknowledged::from) {
        Unacknowledged::Bytes(misses) => Some(misses),
        Unacknowledged::KeepAlive(_) => None,
    }
}

/// What the peer of a connection has not acknowledged, and how often in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unacknowledged {
    /// Bytes are outstanding; see [`missed_acknowledgements`].
    Bytes(u32),
    /// No bytes are outstanding. Holds the number of unanswered keep-alive probes.
    KeepAlive(u32),
}

impl From<TcpWaitState> for Unacknowledged {
    fn from(waiting: TcpWaitState) -> Unacknowledged {
        match waiting {
            TcpWaitState::Nothing => Unacknowledged::KeepAlive(0),
            TcpWaitState::KeepAlive(probes) => Unacknowledged::KeepAlive(probes.into()),
            TcpWaitState::Acknowledgement(retransmissions) => {
                Unacknowledged::Bytes(retransmissions.into())
            }
            // Do not count the last probe, because its acknowledgement may still be in flight.
            TcpWaitState::Window(probes) => Unacknowledged::Bytes(probes.saturating_sub(1).into()),
        }
    }
}

/// Returns what the peer of a connection has not acknowledged, or `KeepAlive(0)` if the kernel does
/// not report it.
pub fn unanswered(local: SocketAddr, peer: SocketAddr) -> Unacknowledged {
    sock_diag::waiting(local, peer).unwrap_or(TcpWaitState::Nothing).into()
}

/// Returns how many bytes the kernel has yet to deliver to the peer, or 0 if that is unknown.
pub fn undelivered(socket: &TcpStream) -> u32 {
    let Ok(local) = socket.local_addr() else { return 0 };
    let Ok(peer) = socket.peer_addr() else { return 0 };
    sock_diag::send_queue(local, peer).unwrap_or(0)
}

/// Whether the kernel has ended the connection, for example because keep-alive probes got a reset
/// or no response. A read cannot detect this once the peer has sent its FIN.
pub fn has_ended(socket: &TcpStream) -> bool {
    socket.peer_addr().is_err()
}

/// Whether the peer has neither sent anything that is unread, nor closed the connection. Unlike Tokio's
/// readiness, which a busy thread updates late, this asks the kernel.
pub fn is_quiet(socket: &TcpStream) -> bool {
    let peeked = rustix::net::recv(socket, &mut [0; 1], rustix::net::RecvFlags::PEEK);
    peeked == Err(rustix::io::Errno::WOULDBLOCK)
}

/// The round-trip time as measured by the kernel, which a busy process does not inflate.
pub fn round_trip(socket: &TcpStream) -> Option<Duration> {
    sock_diag::round_trip(socket.local_addr().ok()?, socket.peer_addr().ok()?)
}

fn waiting(socket: &TcpStream) -> Option<TcpWaitState> {
    sock_diag::waiting(socket.local_addr().ok()?, socket.peer_addr().ok()?).ok()
}

/// Clears the timeout of a socket that is about to be closed. The kernel then delivers the unsent
/// bytes within its own limits for orphaned sockets.
pub fn deliver_after_close(socket: &TcpStream) {
    os::set_user_timeout(socket.as_fd(), Duration::ZERO);
}

/// Keeps the unsent part of the send buffer small. A write then succeeds as soon as a slow client
/// reads a little, which shows that the client is alive. Also, other HTTP/2 frames do not wait
/// behind megabytes of a download. Bytes in flight are not limited.
pub fn limit_unsent(socket: impl AsFd) {
    os::set_unsent_limit(socket.as_fd(), UNSENT_BYTES);
}

/// Raises the limit that `limit_unsent` has set to `bytes`.
pub fn allow_unsent(socket: &TcpStream, bytes: u32) {
    os::set_unsent_limit(socket.as_fd(), bytes);
}

const UNSENT_BYTES: u32 = 128 << 10;
/// How long sent bytes may stay unacknowledged. A write just before this time is over restarts the
/// timeout, so a silent client is dropped within twice this time, three minutes.
const UNACKNOWLEDGED: Duration = Duration::from_secs(90);
const PAUSE_LEASE: Duration = Duration::from_secs(25);
/// The idle time before the first keep-alive probe. It is shorter than the few minutes after which
/// firewalls and load balancers forget a connection.
const PROBE_AFTER: Duration = Duration::from_mins(1);
/// The interval between unanswered keep-alive probes.
const PROBE_EACH: Duration = Duration::from_secs(15);
/// The number of unanswered keep-alive probes after which a connection is closed, two minutes after
/// its last segment.
const PROBES: u32 = 4;
/// The silence before the first probe of [`enable_quick_keep_alive`].
pub const QUICK_PROBE_AFTER: Duration = Duration::from_secs(10);
const QUICK_PROBE_EACH: Duration = Duration::from_secs(1);
const QUICK_PROBES: u32 = 115;
#[cfg(test)]
pub(crate) const PROBED: (bool, Duration, Duration, u32) = (true, PROBE_AFTER, PROBE_EACH, PROBES);
