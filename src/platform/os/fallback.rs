//! The items of `linux.rs` for other systems. Each comment says what is lost.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::PathBuf;
use std::time::Duration;

use rustix::net::{RecvFlags, sockopt};

/// One socket would get all connections, so the threads accept from the same one.
pub const BALANCES_SHARED_PORTS: bool = false;

/// A child process would inherit the sockets of a hand-over.
pub const CLOSE_RECEIVED_ON_EXEC: RecvFlags = RecvFlags::empty();

/// A node does not notice saturated threads.
pub fn proc_path(_: &str) -> Option<PathBuf> {
    None
}

/// A node does not know its memory, so it sheds no load to stay within a limit.
pub fn read_proc(_: &str) -> Option<String> {
    None
}

/// BSD lets `127.0.0.1:80` be bound beside another program's `*:80`, and the other way round, so this tries to connect.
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

/// `sync` does not keep a second process of this machine out.
pub fn abstract_address(_: &str) -> io::Result<SocketAddr> {
    Err(ErrorKind::Unsupported.into())
}

/// The reader may not notice that the other side has ended.
pub fn message_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let (one, other) = UnixDatagram::pair()?;
    for end in [&one, &other] {
        // By default, macOS queues only 4 kB.
        sockopt::set_socket_send_buffer_size(end, 256 << 10)?;
        sockopt::set_socket_recv_buffer_size(end, 256 << 10)?;
    }
    Ok((one.into(), other.into()))
}

/// Only timeouts show that packets vanish.
pub(crate) fn sock_diag_socket() -> io::Result<OwnedFd> {
    Err(ErrorKind::Unsupported.into())
}

/// A server sees a TCP check as an empty connection.
pub(crate) fn delay_acknowledgements(_: BorrowedFd) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// The system decides when a client that acknowledges nothing is gone.
pub(crate) fn set_user_timeout(_: BorrowedFd, _: Duration) {}

/// Small responses wait behind the whole send buffer.
pub(crate) fn set_unsent_limit(_: BorrowedFd, _: u32) {}

/// Bodies are copied.
pub fn open_pipe(_: usize) -> io::Result<(OwnedFd, OwnedFd)> {
    Err(ErrorKind::Unsupported.into())
}

/// Nothing is spliced, because no pipe can be opened.
pub fn splice(_: BorrowedFd, _: BorrowedFd, _: usize) -> io::Result<usize> {
    Err(ErrorKind::Unsupported.into())
}

/// Only polling finds a changed file.
pub(crate) fn watch_directories(_: &[&PathBuf]) -> Option<OwnedFd> {
    None
}

/// The program uses the system's allocator.
pub fn raise_allocator_cache(_: usize) {}

/// The processes of a benchmark share all processors.
pub fn usable_processors() -> Vec<usize> {
    Vec::new()
}

/// The thread runs on any processor.
pub fn pin_thread(_: usize) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// A process outlives a parent that is killed.
pub fn end_with_parent() -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}
