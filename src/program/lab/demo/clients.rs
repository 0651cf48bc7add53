//! The demo's clients, and the simulated DNS with which they find a node.
//!
//! Like a DNS provider, the simulated DNS checks the `ready` rule of each node. Like real clients,
//! the demo's clients resolve again only when they have no open connection, so a drain moves them
//! within a minute.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tradewind_control::port::background;
use tradewind_model::lock::Locked;

use super::load::{self, NodeTally};
use super::target::TARGET_HEADER;
use crate::lab::load::{AnyError, LoadClient, RESPONSE_TIMEOUT, request};

/// The path of the demo's `ready` rule.
pub(super) const READY_PATH: &str = "/.well-known/ready";
const HOST: &str = "demo.example";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A node as the simulated DNS knows it.
pub(super) struct DnsEntry {
    address: SocketAddr,
    tally: Arc<NodeTally>,
    /// False while the node's `ready` rule answers 503.
    is_ready: AtomicBool,
}

/// A group of simulated clients at one location.
struct DemoClients {
    /// All nodes, the nearest first.
    nearest: Vec<Arc<DnsEntry>>,
    /// Idle connections, each with the index of its node in `nearest`.
    idle: Mutex<Vec<(usize, LoadClient)>>,
}

impl DnsEntry {
    /// Starts the health check of the node with this traffic address. `tally` counts the node's
    /// requests.
    pub(super) fn start(address: SocketAddr, tally: Arc<NodeTally>) -> Arc<DnsEntry> {
        let entry = Arc::new(DnsEntry { address, tally, is_ready: AtomicBool::new(true) });
        background::spawn(entry.clone().check());
        entry
    }

    /// Polls the node's `ready` rule. Connection errors are ignored, so a killed node keeps its
    /// clients and `demo status` shows their failures.
    async fn check(self: Arc<DnsEntry>) {
        let check = request("GET", READY_PATH, HOST, "");
        let mut client = LoadClient::new(self.address.to_string(), None);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Ok(Ok(answer)) =
                tokio::time::timeout(RESPONSE_TIMEOUT, client.exchange(&check)).await
            {
                self.is_ready.store(answer.status != 503, Relaxed);
            }
        }
    }
}

/// Sends at most `rate` requests a second to the first of these nodes that is ready.
pub(super) fn start(nearest: Vec<Arc<DnsEntry>>, rate: u32) {
    let clients = Arc::new(DemoClients { nearest, idle: Mutex::default() });
    load::drive(rate, move |_| clients.clone().send());
}

impl DemoClients {
    /// Sends one request; returns the tally of the node, and the target that answered.
    async fn send(self: Arc<DemoClients>) -> (Arc<NodeTally>, Result<String, AnyError>) {
        let (index, mut client) = self.connection().await;
        let answered = target_of_response(&mut client).await;
        self.idle.locked().push((index, client));
        (self.nearest[index].tally.clone(), answered)
    }

    /// Returns an idle connection, or a new connection to the node that DNS resolves to.
    async fn connection(&self) -> (usize, LoadClient) {
        // If no node is ready, DNS answers as if all were.
        let resolved = self.nearest.iter().position(|it| it.is_ready.load(Relaxed)).unwrap_or(0);

        loop {
            let idle = self.idle.locked().pop();
            let Some((index, mut client)) = idle else { break };
            // Drop a connection to a farther node once a nearer one is ready again. Nothing else
            // would end it.
            if index <= resolved && client.is_connected().await {
                return (index, client);
            }
        }

        (resolved, LoadClient::new(self.nearest[resolved].address.to_string(), None))
    }
}

async fn target_of_response(client: &mut LoadClient) -> Result<String, AnyError> {
    let request = request("GET", "/", HOST, "");
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, client.exchange(&request)).await;
    let answer = answer.map_err(|_| "no response")??;
    if answer.status != 200 {
        return Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)).into());
    }
    Ok(answer.header(TARGET_HEADER).ok_or("the response did not come from a target")?.to_owned())
}
