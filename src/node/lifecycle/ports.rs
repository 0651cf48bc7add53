//! Opens the listening sockets of a node, or takes those that it has inherited.

use std::net::SocketAddr;
use std::os::fd::AsFd;

use socket2::SockRef;
use tokio::net::TcpListener;
use tradewind_platform::net::sockets::{InheritedSockets, Sockets};
use tradewind_proxy::listener::quic::sockets::Http3Sockets;

use crate::error::NodeError;
use crate::options::NodeOptions;

pub(super) struct ListeningSockets {
    pub(super) listener: TcpListener,
    pub(super) peer: SocketAddr,
    /// A second handle of the peer port's socket, to pass to a successor in a hot restart.
    pub(super) peer_socket: std::net::TcpListener,
    pub(super) sockets: Sockets,
    pub(super) http3: Option<Http3Sockets>,
    /// Whether the peer port was inherited.
    pub(super) inherited: bool,
}

impl ListeningSockets {
    /// Uses inherited sockets where their addresses match, and opens the others.
    pub(super) async fn open(
        options: &NodeOptions,
        mut passed: InheritedSockets,
    ) -> Result<ListeningSockets, NodeError> {
        let address = options.peer_listen;
        let fail = |reason| NodeError::Listen { address, reason };

        // Take over or open the peer port.
        let existing = passed.take(address).map_err(fail)?.pop();
        let inherited = existing.is_some();
        let socket = match existing {
            Some(socket) => socket,
            None => {
                let opened = TcpListener::bind(address).await.and_then(TcpListener::into_std);
                opened.map_err(fail)?
            }
        };

        let peer = socket.local_addr().map_err(fail)?;
        let peer_socket = socket.try_clone().map_err(fail)?;
        let listener = TcpListener::from_std(socket).map_err(fail)?;

        // Do the same for the traffic ports, over TCP and then over UDP.
        let listen = [&options.listen[..], &options.traffic.listeners()].concat();
        let sockets = Sockets::open_with_ports(
            &listen,
            &options.traffic.ports,
            options.traffic_threads,
            &mut passed,
        )
        .map_err(NodeError::Traffic)?;
        let http3 = options.traffic.http3(&sockets.addresses, options.traffic_threads, &mut passed);
        let http3 = http3.map_err(NodeError::Traffic)?;

        for address in passed.left() {
            tracing::warn!(
                %address,
                "closed an inherited socket that matches no configured listen address"
            );
        }
        Ok(ListeningSockets { listener, peer, peer_socket, sockets, http3, inherited })
    }
}

/// Whether a socket accepts only IPv6. Assumes so for an IPv6 socket whose option cannot be read.
pub(super) fn takes_only_v6(address: SocketAddr, socket: &impl AsFd) -> bool {
    address.is_ipv6() && SockRef::from(socket).only_v6().unwrap_or(true)
}
