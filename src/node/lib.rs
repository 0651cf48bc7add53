//! The proxy process: the tasks, sockets and files around a node's engine.
//!
//! Begin with [`Node`] and [`NodeOptions`]. [`lifecycle`] starts and ends a node, [`joining`] gets its
//! certificate, and [`subscriber`] follows its orchestrator. There is no global state: tests and the
//! demo run many nodes in one process.
//!
//! The other modules are private, so read their source:
//!
//! - `driver` owns the engine.
//! - `peers` sends requests to other nodes, and `peer_server` answers theirs.
//! - `disk` stores the engine's state.
//! - `activation` applies the rules to traffic.
//!
//! This crate is internal and may change in any release.

pub mod lifecycle;

mod activation;
mod auth_loading;
mod certificates;
mod disk;
mod driver;
pub mod joining;
pub mod net;
mod peer_server;
mod peers;
mod reports;
pub mod subscriber;
pub(crate) mod traffic;

mod blocking;
mod error;
mod file_edits;
mod fleet_addresses;
pub mod join_token;
pub mod joined;
mod ledger_explanation;
pub mod machine;
mod message;
mod options;
mod readiness;
pub mod rules_file;
mod view;
pub mod watched_file;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use tokio::sync::{mpsc, watch};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_proxy::listener::threads::ProxyHandle;

use self::disk::Disk;
pub use self::error::NodeError;
pub use self::ledger_explanation::explain_ledger;
use self::message::DriverMessage;
pub use self::options::{NodeOptions, PeerAuth};
use self::peer_server::PeerState;
pub use self::traffic::limits::NodeLimits;
pub use self::traffic::options::{HttpsRedirect, TrafficOptions};

/// A running node.
pub struct Node {
    peer: SocketAddr,
    /// A second handle of the peer port's socket, to pass to a successor in a hot restart.
    peer_socket: std::net::TcpListener,
    messages: mpsc::Sender<DriverMessage>,
    ended: watch::Sender<bool>,
    disk: Disk,
    proxy: ProxyHandle,
    server: ErasedArc<PeerState>,
    driver: tokio::task::JoinHandle<()>,
    /// Keeps the memory watch and the health checks running. It is dropped after the last request.
    _served: watch::Sender<()>,
}

impl Node {
    /// The addresses of the node's traffic ports.
    pub fn traffic_addrs(&self) -> &[SocketAddr] {
        self.proxy.addresses()
    }

    /// The node's named ports in the syntax of `--port`, if there are any.
    pub fn named_ports(&self) -> Option<String> {
        let ports: Vec<String> = self.proxy.named_ports().iter().map(ToString::to_string).collect();
        (!ports.is_empty()).then(|| ports.join(","))
    }

    /// A function that sets or clears an alarm, which the node reports to its orchestrator.
    pub fn alarm(&self) -> impl AsyncFn(Option<String>) + use<> {
        let messages = self.messages.clone();
        // The driver may have ended.
        async move |alarm| drop(messages.send(DriverMessage::Alarm(alarm)).await)
    }

    /// The address of the node's peer port.
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}
