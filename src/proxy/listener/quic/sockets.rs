//! The UDP sockets of HTTP/3. They are newly opened, or inherited from the previous process
//! together with the state that its connections need. Each endpoint has its own socket, and the
//! kernel distributes new connections over the sockets.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tradewind_model::lock::Locked;
use tradewind_platform::net::sockets::{BRIDGE_STATE, Datagrams, ListenError};
use tradewind_platform::os;

use super::hot_restart::Bridge;
use super::steering::{DatagramSteering, EndpointSecret};

/// The sockets of all traffic threads.
pub struct Http3Sockets {
    /// The sockets of each thread, with the number of their endpoint.
    pub(crate) rows: Vec<Vec<(u16, UdpSocket)>>,
    pub(crate) steering: Arc<DatagramSteering>,
}

/// The sockets of a running process, which can be handed over to the next process.
pub struct RunningSockets {
    sockets: Vec<UdpSocket>,
    pub(crate) steering: Arc<DatagramSteering>,
}

impl Http3Sockets {
    /// Opens a socket for each address and thread, unless there is an inherited socket to reuse.
    pub fn open(
        addresses: &[SocketAddr],
        threads: usize,
        inherited: Datagrams,
    ) -> Result<Http3Sockets, ListenError> {
        let mut rows: Vec<Vec<UdpSocket>> = (0..threads.max(1)).map(|_| Vec::new()).collect();
        let Datagrams { mut sockets, bridge } = inherited;

        for (at, address) in addresses.iter().enumerate() {
            // Only the first address of a port is bound exclusively, because `0.0.0.0:443` and
            // `[::]:443` overlap.
            let is_new = !addresses[..at].iter().any(|other| other.port() == address.port());
            let fail = |reason| ListenError { address: *address, reason };

            // Reuse the inherited sockets of this address.
            let has_address = |socket: &UdpSocket| socket.local_addr().ok() == Some(*address);
            let (mut taken, left) = sockets.into_iter().partition::<Vec<_>, _>(has_address);
            sockets = left;

            // Open the sockets that are still missing.
            let count = if os::BALANCES_SHARED_PORTS { rows.len() } else { 1 };
            while taken.len() < count {
                match open(*address, taken.is_empty() && is_new) {
                    Ok(socket) => taken.push(socket),
                    // Make do with the sockets so far, as when they belong to another user and
                    // their port cannot be shared. Threads without a socket get no endpoint.
                    Err(_) if !taken.is_empty() => break,
                    Err(error) => return Err(fail(error)),
                }
            }

            // Deal the sockets out to the threads. A thread gets several if the previous process
            // had more threads.
            for (at, socket) in taken.into_iter().enumerate() {
                socket.set_nonblocking(true).map_err(fail)?;
                let threads = rows.len();
                rows[at % threads].push(socket);
            }
        }

        let address = addresses.first().copied();
        let address = address.unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)));
        let steering = steering(rows.iter().map(Vec::len).sum(), bridge);
        let steering = steering.map_err(|reason| ListenError { address, reason })?;

        // Number the endpoints across all threads.
        let mut numbers = 0_u16..;
        // `zip` must advance the sockets first, or it would use up a number at the end of each row.
        let number = |row: Vec<UdpSocket>| {
            let row = row.into_iter().zip(numbers.by_ref());
            row.map(|(socket, number)| (number, socket)).collect()
        };
        Ok(Http3Sockets { rows: rows.into_iter().map(number).collect(), steering })
    }

    /// Duplicates the socket handles for a later hot restart.
    pub(crate) fn running(&self) -> io::Result<RunningSockets> {
        let sockets = self.rows.iter().flatten().map(|(_, socket)| socket.try_clone());
        Ok(RunningSockets {
            sockets: sockets.collect::<Result<_, _>>()?,
            steering: self.steering.clone(),
        })
    }
}

impl RunningSockets {
    /// Returns the sockets, the bridge and the state that the next process needs. From now on, each
    /// process forwards the datagrams that belong to the other process's connections.
    pub fn pass_on(&self) -> io::Result<Datagrams> {
        let (own, bridge) = os::message_pair()?;
        let next = Bridge::start(own, &self.steering)?;
        *self.steering.next.locked() = Some(next);

        let mut state = [self.steering.generation; BRIDGE_STATE];
        state[..SECRET_BYTES].copy_from_slice(&self.steering.secret.0);
        let sockets = self.sockets.iter().map(UdpSocket::try_clone).collect::<Result<_, _>>()?;
        Ok(Datagrams { sockets, bridge: Some((bridge, state)) })
    }
}

/// Creates the `DatagramSteering` with the secret of the previous process, or with a new secret if nothing
/// was inherited.
fn steering(
    endpoints: usize,
    bridge: Option<(OwnedFd, [u8; BRIDGE_STATE])>,
) -> io::Result<Arc<DatagramSteering>> {
    let Some((bridge, state)) = bridge else {
        return Ok(Arc::new(DatagramSteering::new(EndpointSecret::random(), 0, endpoints)));
    };

    let mut secret = [0; SECRET_BYTES];
    secret.copy_from_slice(&state[..SECRET_BYTES]);
    let generation = state[SECRET_BYTES].wrapping_add(1);
    let steering = Arc::new(DatagramSteering::new(EndpointSecret(secret), generation, endpoints));

    let before = Bridge::start(bridge, &steering)?;
    *steering.before.locked() = Some(before);
    Ok(steering)
}

/// Opens a socket whose address other sockets of this process may share. With `exclusive`, fails if
/// the address is already in use.
fn open(address: SocketAddr, exclusive: bool) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_port(!exclusive)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.set_reuse_port(true)?;

    let socket = UdpSocket::from(socket);
    // Most kernels cap the buffers at a smaller size, which only costs throughput.
    let _ = SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = SockRef::from(&socket).set_send_buffer_size(SOCKET_BUFFER_BYTES);
    Ok(socket)
}

/// The length of the secret within the state that is handed over.
const SECRET_BYTES: usize = BRIDGE_STATE - 1;
/// Bytes that the kernel may hold for a socket in each direction.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(addresses: &[SocketAddr]) -> Result<Http3Sockets, ListenError> {
        Http3Sockets::open(addresses, 3, Datagrams::default())
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    fn each_thread_gets_quic_endpoint_per_address() {
        let free = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let everywhere = SocketAddr::from(([0, 0, 0, 0], free.port()));
        let sockets = opened(&[free, everywhere]).unwrap();
        let numbers: Vec<u16> = sockets.rows.iter().flatten().map(|(number, _)| *number).collect();
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5]);
        assert!(sockets.rows.iter().all(|row| row.len() == 2));
        let error = opened(&[free]).err().expect("another process would get half of them");
        assert_eq!(error.reason.kind(), io::ErrorKind::AddrInUse);
    }
}
