//! The system calls and files that only Linux has.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::net::{self, AddressFamily, RecvFlags, SocketFlags, SocketType, netlink, sockopt};
use rustix::pipe::{self, PipeFlags, SpliceFlags};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use socket2::SockRef;

/// Whether the kernel distributes connections over the sockets that share a port (`SO_REUSEPORT`).
pub const BALANCES_SHARED_PORTS: bool = true;

/// The flag that keeps child processes from inheriting received descriptors.
pub const CLOSE_RECEIVED_ON_EXEC: RecvFlags = RecvFlags::CMSG_CLOEXEC;

/// The path of a file below `/proc`.
pub fn proc_path(relative: &str) -> Option<PathBuf> {
    Some(Path::new("/proc").join(relative))
}

/// The paths of the entries of a folder below `/proc`.
pub fn list_proc(relative: &str) -> Vec<PathBuf> {
    let Ok(entries) = Path::new("/proc").join(relative).read_dir() else { return Vec::new() };
    entries.flatten().map(|entry| entry.path()).collect()
}

/// The text of a file below `/proc`.
pub fn read_proc(relative: &str) -> Option<String> {
    std::fs::read_to_string(proc_path(relative)?).ok()
}

/// Does nothing, because on Linux `bind` itself fails if another program listens on the port at an
/// overlapping address.
pub fn check_port_is_free(_: std::net::SocketAddr) -> io::Result<()> {
    Ok(())
}

/// The address of a Unix socket that has no file, and ends with its process.
pub fn abstract_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Creates two connected sockets that preserve message boundaries, and report when the other end
/// closes.
pub fn message_pair() -> io::Result<(OwnedFd, OwnedFd)> {
    Ok(net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}

/// Opens a netlink socket for querying the state of connections (sock_diag(7)).
pub(crate) fn sock_diag_socket() -> io::Result<OwnedFd> {
    let protocol = Some(netlink::SOCK_DIAG);
    Ok(net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?)
}

/// Turns `TCP_QUICKACK` off.
pub(crate) fn delay_acknowledgements(socket: BorrowedFd) -> io::Result<()> {
    Ok(sockopt::set_tcp_quickack(socket, false)?)
}

/// Sets `TCP_USER_TIMEOUT`. The system's default applies if that fails.
pub(crate) fn set_user_timeout(socket: BorrowedFd, timeout: Duration) {
    let _ = sockopt::set_tcp_user_timeout(socket, timeout.as_millis().min(i32::MAX as u128) as u32);
}

/// Sets `TCP_NOTSENT_LOWAT`. The system's default applies if that fails.
pub(crate) fn set_unsent_limit(socket: BorrowedFd, bytes: u32) {
    let _ = SockRef::from(&socket).set_tcp_notsent_lowat(bytes);
}

/// The reading and the writing end of a non-blocking pipe for [`splice`].
pub fn open_pipe(capacity: usize) -> io::Result<(OwnedFd, OwnedFd)> {
    let (read, write) = pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
    // Give up if the pipe cannot be resized, because it is then too small to be useful. That
    // happens once the user's pipes exceed `fs.pipe-user-pages-soft`.
    pipe::fcntl_setpipe_size(&write, capacity)?;
    Ok((read, write))
}

/// Moves bytes between a socket and a pipe without copying them.
#[inline]
pub fn splice(from: BorrowedFd, to: BorrowedFd, limit: usize) -> io::Result<usize> {
    Ok(pipe::splice(from, None, to, None, limit, SpliceFlags::NONBLOCK)?)
}

/// A non-blocking descriptor that becomes readable when a file in these directories changes (inotify(7)).
pub(crate) fn watch_directories(directories: &BTreeSet<PathBuf>) -> Option<OwnedFd> {
    let instance = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok()?;
    let events = WatchFlags::CREATE
        | WatchFlags::DELETE
        | WatchFlags::MOVE
        | WatchFlags::MODIFY
        | WatchFlags::ATTRIB;

    for directory in directories {
        if let Err(error) = inotify::add_watch(&instance, directory, events) {
            tracing::debug!(
                directory = %directory.display(), %error,
                "failed to watch the directory with inotify"
            );
        }
    }
    Some(instance)
}

/// The numbers of the processors to which [`pin_thread`] can bind.
pub fn usable_processors() -> Vec<usize> {
    let Ok(usable) = sched_getaffinity(None) else { return Vec::new() };
    (0..CpuSet::MAX_CPU).filter(|number| usable.is_set(*number)).collect()
}

/// Binds the calling thread, and the processes that it starts, to one processor.
pub fn pin_thread(processor: usize) -> io::Result<()> {
    let mut only = CpuSet::new();
    only.set(processor);
    Ok(sched_setaffinity(None, &only)?)
}

/// Asks for SIGTERM when the parent of this process ends.
pub fn end_with_parent() -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(Signal::TERM))?)
}
