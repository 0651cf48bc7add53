//! The proxy process: the tasks, sockets and files around a node's engine.
//!
//! `start` assembles a node; `shutdown` and `hand_over` end it. `driver` owns the engine.
//! `subscriber` and `peer_client` send requests for it, `peer_server` receives them, `disk` stores
//! its state, `activation` applies its rules to traffic. There is no global state: tests and the
//! demo run many nodes in one process.

mod activation;
mod address_policy;
mod announced_address;
mod any_address;
mod blocking;
pub(crate) mod connect;
mod control_clients;
mod demanded_names;
mod disk;
mod driver;
mod error;
mod fleet_addresses;
mod fleet_certificates;
mod fleet_page;
mod follow;
mod follow_report;
pub(crate) mod hand_over;
pub(crate) mod joined;
mod limit_reports;
mod limits;
mod login_sources;
mod memory_pressure;
mod message;
mod metrics;
mod names;
mod options;
mod own_certificates;
mod peer_bytes;
mod peer_client;
mod peer_server;
mod priors;
mod problems;
mod recent_figures;
pub(crate) mod relays;
pub(crate) mod rules_file;
mod shared_limits;
mod shutdown;
mod start;
pub(crate) mod subscriber;
#[cfg(test)]
mod tests;
mod traffic;
mod traffic_summary;
mod view;

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use crate::proxy::client::listener::ProxyHandle;
use disk::Disk;
pub(crate) use error::NodeError;
pub(crate) use limits::NodeLimits;
use message::Message;
pub(crate) use options::{NodeOptions, PeerAuth};
use peer_server::PeerState;
pub(crate) use traffic::{HttpsRedirect, TrafficOptions};

/// A running node.
pub(crate) struct Node {
    peer: SocketAddr,
    /// A second handle of the peer port for a hand-over.
    peer_socket: std::net::TcpListener,
    messages: mpsc::Sender<Message>,
    ended: watch::Sender<bool>,
    disk: Disk,
    proxy: ProxyHandle,
    server: Arc<PeerState>,
    driver: tokio::task::JoinHandle<()>,
    /// Dropped after the last request, which ends the memory watch and the health checks.
    _served: watch::Sender<()>,
}

impl Node {
    /// The addresses of its traffic ports.
    pub(crate) fn traffic_addrs(&self) -> &[SocketAddr] {
        self.proxy.addresses()
    }

    /// A function that sets or clears an alarm, which the node reports to its orchestrator.
    pub(crate) fn alarm(&self) -> impl AsyncFn(Option<String>) + use<> {
        let messages = self.messages.clone();
        // The driver may have ended.
        async move |alarm| drop(messages.send(Message::Alarm(alarm)).await)
    }

    /// The address of its peer port.
    pub(crate) fn peer_addr(&self) -> SocketAddr {
        self.peer
    }
}
