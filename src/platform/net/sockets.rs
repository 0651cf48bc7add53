//! Listening sockets: opened, or inherited from another process.
//!
//! Each traffic thread has its own socket for an address, and the kernel distributes connections
//! over these sockets. The first socket is bound exclusively, so that the port is not shared with
//! another process by mistake.
//!
//! An inherited socket is never closed while its address is served, because that would reset the
//! connections in its backlog. This module does not accept connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tradewind_model::rule::ports::NamedPort;

use crate::net::tcp::{enable_keep_alive, limit_unacknowledged, limit_unsent};
use crate::os;

/// Listening sockets inherited from another process. Sockets that are not taken are closed on drop.
#[derive(Debug, Default)]
pub struct InheritedSockets {
    listeners: Vec<TcpListener>,
    pub datagrams: Datagrams,
}

/// The HTTP/3 sockets inherited from another process.
#[derive(Debug, Default)]
pub struct Datagrams {
    pub sockets: Vec<UdpSocket>,
    /// This process's end of the bridge that forwards datagrams to the previous process, if that
    /// process still has connections.
    pub bridge: Option<(OwnedFd, [u8; BRIDGE_STATE])>,
}

/// The size of the state that a hot restart passes along with the bridge for HTTP/3 datagrams. The
/// state is the secret from which both processes derive their keys, followed by the previous
/// process's generation.
pub const BRIDGE_STATE: usize = 33;

/// The listening sockets of all traffic threads; connections wait in their backlogs.
pub struct Sockets {
    /// The addresses, in the configured order.
    pub addresses: Vec<SocketAddr>,
    /// The named ports. Their addresses are not included in `addresses`.
    pub named: Vec<NamedPort>,
    /// The sockets of each thread.
    pub rows: Vec<Vec<TcpListener>>,
}

/// The traffic threads could not be started.
#[derive(Debug)]
pub struct ListenError {
    pub address: SocketAddr,
    pub reason: std::io::Error,
}

impl InheritedSockets {
    pub fn new(sockets: Vec<TcpListener>) -> InheritedSockets {
        InheritedSockets { listeners: sockets, datagrams: Datagrams::default() }
    }

    /// Takes the sockets that a service manager has passed (`LISTEN_FDS`). Only the first call
    /// returns them.
    pub fn from_service_manager() -> io::Result<InheritedSockets> {
        let mut passed = listenfd::ListenFd::from_env();
        let mut inherited = InheritedSockets::default();
        for index in 0..passed.len() {
            match passed.take_udp_socket(index) {
                Ok(socket) => inherited.datagrams.sockets.extend(socket),
                Err(_) => inherited.listeners.extend(passed.take_tcp_listener(index)?),
            }
        }
        Ok(inherited)
    }

    pub fn extend(&mut self, more: InheritedSockets) {
        self.listeners.extend(more.listeners);
        self.datagrams.sockets.extend(more.datagrams.sockets);
        self.datagrams.bridge = self.datagrams.bridge.take().or(more.datagrams.bridge);
    }

    /// Removes and returns all sockets of an address, in non-blocking mode.
    pub fn take(&mut self, address: SocketAddr) -> io::Result<Vec<TcpListener>> {
        let matches = |socket: &TcpListener| socket.local_addr().ok() == Some(address);
        let (taken, left) = std::mem::take(&mut self.listeners).into_iter().partition(matches);
        self.listeners = left;
        let taken: Vec<TcpListener> = taken;
        taken.iter().try_for_each(|socket| socket.set_nonblocking(true))?;
        Ok(taken)
    }

    /// The addresses of the sockets that were not taken.
    pub fn left(&self) -> Vec<SocketAddr> {
        self.listeners.iter().filter_map(|socket| socket.local_addr().ok()).collect()
    }
}

impl Sockets {
    /// Takes inherited sockets or opens new ones. Port 0 selects a free port, the same for all
    /// threads.
    pub fn open(
        listen: &[SocketAddr],
        threads: usize,
        inherited: &mut InheritedSockets,
    ) -> Result<Sockets, ListenError> {
        let threads = threads.max(1);
        let mut addresses = Vec::new();
        let mut rows: Vec<Vec<TcpListener>> = (0..threads).map(|_| Vec::new()).collect();

        // Give each thread a socket for each address, inherited if possible.
        for configured in listen {
            let fail = |reason| ListenError { address: *configured, reason };
            let mut sockets = inherited.take(*configured).map_err(fail)?;
            let mut address = *configured;

            if sockets.is_empty() {
                // Only the first address with a given port is bound exclusively, because
                // `0.0.0.0:80` and `[::]:80` overlap.
                let is_new_port =
                    !addresses.iter().any(|at: &SocketAddr| at.port() == address.port());
                let count = if os::BALANCES_SHARED_PORTS { threads } else { 1 };
                while sockets.len() < count {
                    let socket = open(address, is_new_port && sockets.is_empty()).map_err(fail)?;
                    address = socket.local_addr().map_err(fail)?;
                    sockets.push(socket);
                }
            }

            distribute(sockets, &mut rows).map_err(fail)?;
            addresses.push(address);
        }

        // Set the TCP options on the listeners.
        for socket in rows.iter().flatten() {
            // On Linux, accepted connections inherit the option, which saves a system call for
            // each. A failure is ignored, because it only makes responses slower.
            let _ = SockRef::from(socket).set_tcp_nodelay(true);
            enable_keep_alive(socket);
            limit_unacknowledged(socket);
            limit_unsent(socket);
        }

        Ok(Sockets { addresses, named: Vec::new(), rows })
    }

    /// Opens the sockets for the `listen` addresses and for the named `ports`.
    pub fn open_with_ports(
        listen: &[SocketAddr],
        ports: &[NamedPort],
        threads: usize,
        inherited: &mut InheritedSockets,
    ) -> Result<Sockets, ListenError> {
        let mut all = listen.to_vec();
        all.extend(ports.iter().flat_map(NamedPort::singles).map(|port| port.address));
        let mut sockets = Sockets::open(&all, threads, inherited)?;

        let mut first = listen.len();
        for port in ports {
            sockets.named.push(NamedPort { address: sockets.addresses[first], ..port.clone() });
            first += port.singles().count();
        }

        sockets.addresses.truncate(listen.len());
        Ok(sockets)
    }

    pub fn duplicates(&self) -> io::Result<Vec<TcpListener>> {
        self.rows.iter().flatten().map(TcpListener::try_clone).collect()
    }
}

/// Distributes sockets over the threads' `rows`. With fewer sockets than threads, threads share a
/// socket. With more, a thread gets several.
fn distribute(sockets: Vec<TcpListener>, rows: &mut [Vec<TcpListener>]) -> io::Result<()> {
    let count = sockets.len();
    for at in count..rows.len() {
        rows[at].push(sockets[at % count].try_clone()?);
    }

    let threads = rows.len();
    for (at, socket) in sockets.into_iter().enumerate() {
        rows[at % threads].push(socket);
    }
    Ok(())
}

/// Returns the wildcard address: `::` if IPv6 sockets also accept IPv4 clients, and `0.0.0.0`
/// otherwise.
pub fn all_interfaces() -> IpAddr {
    let takes_both = || -> io::Result<bool> {
        let socket = Socket::new(Domain::IPV6, Type::STREAM, Some(Protocol::TCP))?;
        socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)).into())?;
        Ok(!socket.only_v6()?)
    };

    // An error means that this machine has no IPv6.
    if takes_both().unwrap_or(false) {
        IpAddr::V6(Ipv6Addr::UNSPECIFIED)
    } else {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED)
    }
}

/// Opens a listening socket whose address later sockets of this process can share. With
/// `exclusive`, it fails if the address is already in use.
fn open(address: SocketAddr, exclusive: bool) -> io::Result<TcpListener> {
    if exclusive {
        os::check_port_is_free(address)?;
    }

    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(!exclusive)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;

    // Let later sockets share the port, even if this one was bound exclusively. The kernel checks
    // the option only when the next socket is bound.
    socket.set_reuse_port(true)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

impl std::fmt::Display for ListenError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "cannot listen on {}: {}", self.address, self.reason)?;
        if self.reason.kind() == io::ErrorKind::AddrInUse {
            f.write_str(
                ". Another process is listening on this address; choose a different --listen or \
                 --port, or start both processes with --hot-restart to upgrade",
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for ListenError {}

/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 4_096;

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;
    use std::time::Duration;

    use rustix::net::sockopt;

    use super::*;
    use crate::net::tcp::PROBED;

    fn any() -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 0))
    }

    #[test]
    fn every_inherited_socket_is_assigned_to_thread() {
        for (before, after) in [(1, 3), (3, 1), (2, 2), (3, 2)] {
            let old = Sockets::open(&[any()], before, &mut InheritedSockets::default()).unwrap();
            let address = old.addresses[0];
            let mut inherited = InheritedSockets::new(old.duplicates().unwrap());
            drop(old);
            let other = Sockets::open(&[any()], 1, &mut InheritedSockets::default()).unwrap();
            inherited.extend(InheritedSockets::new(other.duplicates().unwrap()));

            let new = Sockets::open(&[address], after, &mut inherited).unwrap();

            assert_eq!(new.addresses, [address]);
            assert_eq!(new.rows.len(), after);
            assert!(new.rows.iter().all(|row| !row.is_empty()), "{before} -> {after}");
            assert_eq!(new.rows.iter().flatten().count(), before.max(after));
            assert_eq!(inherited.left(), other.addresses, "sockets of other addresses are left");
        }
    }

    #[test]
    fn bind_fails_when_address_is_in_use() {
        let first = Sockets::open(&[any()], 2, &mut InheritedSockets::default()).unwrap();
        let address = first.addresses[0];
        let open = || Sockets::open(&[address], 2, &mut InheritedSockets::default());

        let error = open().err().expect("both would get half of the connections");
        assert_eq!(error.reason.kind(), io::ErrorKind::AddrInUse);
        assert!(error.to_string().contains("--listen"), "{error}");

        let client = std::net::TcpStream::connect(address).unwrap();
        first.rows.iter().flatten().for_each(|socket| drop(socket.accept()));
        drop(first);
        let again = open().expect("after a restart, whatever connections are left");
        drop((again, client));

        let port = SocketAddr::from(([0, 0, 0, 0], address.port()));
        let both = [address, port];
        assert!(
            Sockets::open(&both, 2, &mut InheritedSockets::default()).is_ok(),
            "of one process"
        );
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn accepted_connections_inherit_nodelay_and_keepalive() {
        let sockets = Sockets::open(&[any()], 1, &mut InheritedSockets::default()).unwrap();
        let _client = std::net::TcpStream::connect(sockets.addresses[0]).unwrap();
        sockets.rows[0][0].set_nonblocking(false).unwrap();
        let (accepted, _) = sockets.rows[0][0].accept().unwrap();
        assert!(accepted.nodelay().unwrap(), "TCP_NODELAY, from the listener");
        assert_eq!(probes(&accepted), PROBED, "from the listener");
    }

    fn probes(socket: impl AsFd) -> (bool, Duration, Duration, u32) {
        let on = sockopt::socket_keepalive(&socket).unwrap();
        let (idle, each) = (sockopt::tcp_keepidle(&socket), sockopt::tcp_keepintvl(&socket));
        (on, idle.unwrap(), each.unwrap(), sockopt::tcp_keepcnt(&socket).unwrap())
    }

    #[test]
    fn enabling_tcp_keepalive_sets_probe_options() {
        let listener = TcpListener::bind(any()).unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert!(!probes(&client).0);
        enable_keep_alive(&client);
        assert_eq!(probes(&client), PROBED);
    }

    #[test]
    fn listener_threads_share_same_ephemeral_port() {
        let sockets = Sockets::open(&[any()], 3, &mut InheritedSockets::default()).unwrap();
        let ports: Vec<u16> =
            sockets.rows.iter().flatten().map(|s| s.local_addr().unwrap().port()).collect();
        assert_eq!(ports, [sockets.addresses[0].port(); 3]);
    }
}
