//! Replacements for the items of `linux.rs` on other systems. Each comment says which feature is
//! lost.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;

use rustix::net::{RecvFlags, sockopt};

/// False here, because one of the sockets that share a port would get all connections. All threads
/// therefore accept from a single socket.
pub const BALANCES_SHARED_PORTS: bool = false;

/// There is no close-on-exec flag for received descriptors, so a child process would inherit the
/// sockets passed during a hot restart.
pub const CLOSE_RECEIVED_ON_EXEC: RecvFlags = RecvFlags::empty();

/// There is no `/proc`, so the benchmarks do not run.
pub fn proc_path(_: &str) -> Option<PathBuf> {
    None
}

/// There is no `/proc`, so a node does not notice saturated threads.
pub fn list_proc(_: &str) -> Vec<PathBuf> {
    Vec::new()
}

/// There is no `/proc`, so a node does not know its memory use, and sheds no load to stay within a
/// limit.
pub fn read_proc(_: &str) -> Option<String> {
    None
}

/// Checks that a port is free by connecting to it. `bind` is not enough, because BSD lets two
/// programs bind `127.0.0.1:80` and `*:80` side by side.
pub fn check_port_is_free(mut address: std::net::SocketAddr) -> io::Result<()> {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }

    if address.ip().is_loopback()
        && TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok()
    {
        return Err(ErrorKind::AddrInUse.into());
    }
    Ok(())
}

/// Abstract sockets are unsupported, so `sync` cannot lock out a second process on this machine.
pub fn abstract_address(_: &str) -> io::Result<SocketAddr> {
    Err(ErrorKind::Unsupported.into())
}

/// Creates a pair of datagram sockets, whose reader may not notice that the other end has closed.
pub fn message_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let (one, other) = UnixDatagram::pair()?;
    for end in [&one, &other] {
        // By default, macOS queues only 4 kB.
        sockopt::set_socket_send_buffer_size(end, 256 << 10)?;
        sockopt::set_socket_recv_buffer_size(end, 256 << 10)?;
    }
    Ok((one.into(), other.into()))
}

/// sock_diag(7) is unsupported, so only timeouts reveal lost packets.
pub(crate) fn sock_diag_socket() -> io::Result<OwnedFd> {
    Err(ErrorKind::Unsupported.into())
}

/// `TCP_QUICKACK` is unsupported, so a server sees a TCP health check as an empty connection.
pub(crate) fn delay_acknowledgements(_: BorrowedFd) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Does nothing, so the system's default timeout applies to a client that stops acknowledging.
pub(crate) fn set_user_timeout(_: BorrowedFd, _: Duration) {}

/// Does nothing, so small responses wait behind the whole send buffer.
pub(crate) fn set_unsent_limit(_: BorrowedFd, _: u32) {}

/// Pipes for splicing are unsupported, so bodies are copied.
pub fn open_pipe(_: usize) -> io::Result<(OwnedFd, OwnedFd)> {
    Err(ErrorKind::Unsupported.into())
}

/// Nothing is spliced, because no pipe can be opened.
pub fn splice(_: BorrowedFd, _: BorrowedFd, _: usize) -> io::Result<usize> {
    Err(ErrorKind::Unsupported.into())
}

/// inotify(7) is unsupported, so only polling finds a changed file.
pub(crate) fn watch_directories(_: &BTreeSet<PathBuf>) -> Option<OwnedFd> {
    None
}

/// Returns no processors to pin to, so the processes of a benchmark share all processors.
pub fn usable_processors() -> Vec<usize> {
    Vec::new()
}

/// Pinning is unsupported, so the thread runs on any processor.
pub fn pin_thread(_: usize) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// The parent-death signal is unsupported, so a process outlives a parent that is killed.
pub fn end_with_parent() -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}
