//! Holds the addresses of other regions' relays, and the certificate with which this node uses
//! them.
//!
//! `balancer::relays::directory` decides which relays the node knows and what their states are. This file
//! publishes the result to the traffic threads and keeps it on disk, so that a node reaches other
//! regions when it starts while no orchestrator runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;
use tradewind_balancer::relays::detours::{Detours, KnownDetour};
use tradewind_balancer::relays::directory::{KnownRelay, RelayDirectory, RelayId};
use tradewind_control::port::token::PortAuthenticator;
use tradewind_identity::tls::ControlTls;
use tradewind_model::ids::NodeId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{RelayList, RelayNode};
use tradewind_model::protocol::relay::RelayState;
use tradewind_model::protocol::report_details::DetourLink;
use tradewind_platform::storage::deferred;
use tradewind_proxy::transport::node_identity::{NodeIdentity, NodePeer};
use tradewind_proxy::upstream::relays::{RelayTable, Relaying, TransitRelay};
use tradewind_telemetry::clock::Clock;

use super::parents::FleetParents;

/// A relay that the operator has configured: its region, and the address of its `--relay-listen`.
pub(crate) type NamedRelay = (String, SocketAddr);

/// A relay in the file: its region, the name of its node, and its address.
type StoredRelay = (String, String, SocketAddr);

/// The relays that this node knows.
#[derive(Clone)]
pub(crate) struct KnownRelays {
    /// The cache parents, which are the relays that serve cache misses. They have a separate list.
    pub(crate) parents: FleetParents,
    /// The node's identity for relay connections, or `None` if it cannot have a certificate.
    pub(crate) identity: Option<Arc<dyn NodeIdentity>>,
    table: Arc<ArcSwap<RelayTable>>,
    state: Arc<Mutex<State>>,
    /// The relays that `keep_stored` should write to the file.
    stored: watch::Sender<Vec<RelayNode>>,
    path: PathBuf,
    clock: Clock,
}

struct State {
    directory: RelayDirectory,
    detours: Detours,
    /// The relays and detours that were last published in `table`.
    published: (Vec<KnownRelay>, Vec<KnownDetour>),
}

/// Authenticates relay connections with the cluster's certificates, by the same rules as the peer
/// port.
pub(crate) struct RelayCredentials {
    pub(crate) tls: Arc<ControlTls>,
    pub(crate) token: PortAuthenticator,
}

impl KnownRelays {
    /// Starts with the stored relays and the `named` ones that the operator has configured.
    pub(crate) fn open(
        data: &Path,
        node: &NodeId,
        region: &str,
        named: &[NamedRelay],
        clock: Clock,
    ) -> KnownRelays {
        let path = data.join(FILE);
        let mut directory = RelayDirectory::new(node.clone(), region.to_owned(), rand::random());
        directory.restore(read_file(&path), clock.now());
        for (region, address) in named {
            directory.add_named(region.clone(), *address, clock.now());
        }

        let relays = KnownRelays {
            parents: FleetParents::open(data),
            identity: None,
            table: Arc::default(),
            stored: watch::Sender::new(directory.to_store()),
            state: Arc::new(Mutex::new(State {
                directory,
                detours: Detours::new(rand::random()),
                published: Default::default(),
            })),
            path,
            clock,
        };

        relays.update(|_, _| ());
        relays
    }

    /// Applies a list of relays from an orchestrator.
    pub(crate) fn learn(&self, list: RelayList) {
        self.update(|directory, now| directory.take_list(list, now));
    }

    /// The relays of all regions at this moment.
    pub(crate) fn current(&self) -> Arc<RelayTable> {
        self.table.load_full()
    }

    pub(crate) fn count(&self, region: &str) -> usize {
        self.table.load().count(region)
    }

    /// The relays that neighbours may learn from this node.
    pub(crate) fn for_neighbours(&self) -> Vec<RelayNode> {
        self.state.locked().directory.for_neighbours()
    }

    /// Returns the detours in use. A detour reaches a region through a relay of a third region.
    pub(crate) fn detours(&self) -> Vec<DetourLink> {
        self.state.locked().detours.taken()
    }

    /// The regions that requests reach through this relay.
    pub(crate) fn reached_through(&self, relay: &RelayNode) -> Vec<String> {
        let (_, detours) = &self.state.locked().published;
        let taken =
            detours.iter().filter(|it| it.is_taken && it.id.through.address == relay.address);
        taken.map(|detour| detour.id.region.clone()).collect()
    }

    /// Changes the directory, and passes the result on to the traffic threads and the disk.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut RelayDirectory, Moment) -> T) -> T {
        self.update_with_detours(|directory, _, now| change(directory, now))
    }

    /// Changes the directory and the detours, and passes the result on to the traffic threads and
    /// the disk.
    pub(super) fn update_with_detours<T>(
        &self,
        change: impl FnOnce(&mut RelayDirectory, &mut Detours, Moment) -> T,
    ) -> T {
        let state = &mut *self.state.locked();
        let result = change(&mut state.directory, &mut state.detours, self.clock.now());

        let known =
            (state.directory.with_own_region(), state.detours.for_traffic(&state.directory));
        if known != state.published {
            self.publish(&known.0, &known.1);
            log_detours(&state.published.1, &known.1);
            state.published = known;
        }

        let stored = state.directory.to_store();
        if *self.stored.borrow() != stored {
            self.stored.send_replace(stored);
        }
        result
    }

    /// Writes the file after each change, one write at a time, until the node ends.
    pub(crate) async fn keep_stored(self, mut ended: watch::Receiver<bool>) {
        let mut stored = self.stored.subscribe();
        // Compare with the file itself, because a new list may have arrived before this task
        // started.
        let mut written = read_file(&self.path);

        loop {
            let relays = stored.borrow_and_update().clone();
            if relays != written {
                written.clone_from(&relays);
                let path = self.path.clone();
                // The task fails only while the runtime shuts down.
                let _ = tokio::task::spawn_blocking(move || write_file(&path, relays)).await;
            }

            tokio::select! {
                _ = stored.changed() => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    fn publish(&self, known: &[KnownRelay], detours: &[KnownDetour]) {
        let named =
            known.iter().map(|one| (one.id.region.clone(), one.name.clone(), one.id.address));
        let before = self.table.load();
        let mut table = RelayTable::new(named, &before);

        for one in known {
            let mut of_region = table.of_region(&one.id.region).iter();
            if let Some(relay) = of_region.find(|relay| relay.address == one.id.address) {
                log_change(one, relay.replace_state(one.state));
            }
        }

        for KnownDetour { id, through_name, node, state, is_taken, generation } in detours {
            let RelayId { region, address } = id.through.clone();
            let transit = TransitRelay {
                node: through_name.clone(),
                region,
                address,
                generation: *generation,
            };
            let detour = table.add_detour(&id.region, node.as_str(), transit, &before);
            detour.replace_state(*state);
            detour.set_taken(*is_taken);
        }

        self.table.store(Arc::new(table));
    }

    /// Builds the relay settings for the traffic threads. `region` is this node's region, and
    /// `listen` holds the addresses at which it is a relay.
    pub(crate) fn for_traffic(&self, region: &str, listen: Vec<SocketAddr>) -> Relaying {
        Relaying {
            region: region.into(),
            relays: self.table.clone(),
            parents: self.parents.table.clone(),
            identity: self.identity.clone(),
            listen,
            ..Relaying::default()
        }
    }
}

impl NodeIdentity for RelayCredentials {
    fn client(&self) -> Arc<ClientConfig> {
        self.tls.client()
    }

    fn server(&self) -> Option<Arc<ServerConfig>> {
        self.tls.server()
    }

    fn has_certificate(&self) -> bool {
        self.tls.has_certificate()
    }

    fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<NodePeer> {
        let peer = self.tls.peer(chain)?;
        let caller = self.token.caller(None, Some(&peer), false).ok()?;
        let identity = caller.certificate()?.clone();

        let name = identity.name.clone();
        let region = identity.region.clone();
        let token = self.token.clone();
        let counts = Box::new(move || !token.is_certificate_revoked(&identity, &peer.key));
        Some(NodePeer { name, region, counts })
    }
}

fn log_change(known: &KnownRelay, before: RelayState) {
    let relay = &known.name;
    let region = &known.id.region;
    let address = known.id.address;

    match (before, known.state) {
        (before, after) if before == after => {}
        (_, RelayState::Unreachable) => tracing::warn!(
            %relay, %region, %address, cause = known.cause,
            "relay is unreachable; preferring other relays in its region until it responds to a \
             probe"
        ),
        (_, RelayState::Draining) => tracing::info!(
            %relay, %region, %address,
            "relay is draining; preferring other relays in its region"
        ),
        (RelayState::Unreachable, _) => {
            tracing::info!(%relay, %region, %address, "relay is reachable again");
        }
        (RelayState::Draining, _) => {
            tracing::info!(%relay, %region, %address, "relay is back in service");
        }
        (RelayState::Serving | RelayState::Unprobed, _) => {}
    }
}

fn log_detours(before: &[KnownDetour], after: &[KnownDetour]) {
    let taken = |all: &[KnownDetour]| -> BTreeMap<String, String> {
        let taken = all.iter().filter(|detour| detour.is_taken);
        taken.map(|it| (it.id.region.clone(), it.through_name.clone())).collect()
    };
    let before = taken(before);
    let after = taken(after);

    for (region, through) in after.iter().filter(|(region, it)| before.get(*region) != Some(it)) {
        tracing::info!(region, through, "routing requests for a region via an intermediate region");
    }
    for region in before.keys().filter(|region| !after.contains_key(*region)) {
        tracing::info!(region, "requests for a region are using the direct path again");
    }
}

/// Reads the stored relays. A missing or corrupt file yields none, since they can be learned again.
fn read_file(path: &Path) -> Vec<RelayNode> {
    let text = std::fs::read(path).unwrap_or_default();
    let stored: Vec<StoredRelay> = serde_json::from_slice(&text).unwrap_or_default();
    let relay = |(region, node, address): StoredRelay| {
        Some(RelayNode { region, node: NodeId::parse(&node)?, address })
    };
    stored.into_iter().filter_map(relay).collect()
}

fn write_file(path: &Path, relays: Vec<RelayNode>) {
    let stored = |relay: RelayNode| (relay.region, relay.node.as_str().to_owned(), relay.address);
    let stored: Vec<StoredRelay> = relays.into_iter().map(stored).collect();
    let text = serde_json::to_vec(&stored).unwrap_or_default();
    deferred::write(path, &text);
}

const FILE: &str = "relays.json";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_file_format_is_stable() {
        const STORED: &str = r#"[["iad","iad1","[::1]:7600"],["sin","sin1","127.0.0.1:7600"]]"#;
        let data = tempfile::tempdir().unwrap();
        let (path, node) = (data.path().join(FILE), NodeId::parse("fra1").unwrap());
        let open = || KnownRelays::open(data.path(), &node, "fra", &[], Clock::new());
        std::fs::write(&path, STORED).unwrap();
        let relays = open();
        assert_eq!((relays.count("iad"), relays.count("sin")), (1, 1));
        std::fs::write(&path, "damaged").unwrap();
        assert_eq!(open().count("sin"), 0);
        write_file(&path, relays.stored.borrow().clone());
        assert_eq!(std::fs::read_to_string(&path).unwrap(), STORED);
    }
}
