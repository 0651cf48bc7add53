//! The configuration, the stored state and the status of a node's engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use tradewind_model::ids::{NodeId, PeerAddr, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::{Beacon, Position};
use tradewind_model::ledger::key::{PrivateKey, PublicKey};
use tradewind_model::ledger::overrides::{AuthorCertificate, Override, OverrideSet};
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::ledger::trust::Trust;

pub use super::times::Pace;

/// The identity of a node, and the orchestrators and peers that it starts with.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// The node's name.
    pub node: NodeId,
    /// The node's region. Empty if none is configured.
    pub region: String,
    /// The labels by which rules can select the node.
    pub labels: BTreeMap<String, String>,
    /// The address at which peers reach the node.
    pub peer_address: PeerAddr,
    /// The addresses at which clients reach the node. They are only displayed.
    pub traffic_addresses: Vec<String>,
    /// The release that the node runs.
    pub program_version: String,
    /// The key with which the node signs overrides.
    pub key: PrivateKey,
    /// The configured cluster keys. If there are none, the node learns the key from the fleet.
    pub trusted: Vec<PublicKey>,
    /// The URLs of the configured orchestrators. The node also uses the orchestrators that these
    /// announce.
    pub orchestrators: Vec<String>,
    /// The initial peers, which the node never forgets.
    pub seeds: Vec<PeerAddr>,
    /// How the node chooses its neighbours.
    pub topology: Topology,
    /// The intervals of the node's periodic work.
    pub pace: Pace,
}

/// How a node chooses the neighbours that it gossips with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topology {
    /// The node discovers its neighbours.
    Discover {
        /// The number of neighbours that are chosen for the shortest round trip.
        near: usize,
        /// The number of random neighbours, which keep the fleet connected.
        far: usize,
    },
    /// The node always uses exactly these neighbours.
    Fixed(Vec<PeerAddr>),
}

/// The state that a node keeps on disk across restarts.
#[derive(Clone, Debug, Default)]
pub struct StoredState {
    /// The fleet's rules.
    pub ledger: Option<Ledger>,
    /// A ledger that another history has replaced. It is kept until an orchestrator has seen it.
    pub set_aside: Option<Ledger>,
    /// The highest position ever applied; the ledger may be below it only when it was corrupt.
    pub high_water: Option<Position>,
    /// The winning override of each rule. All were verified before they were stored.
    pub overrides: OverrideSet,
    /// This node's own overrides that no orchestrator has acknowledged yet.
    pub authored: OrdMap<(RuleId, Version), Arc<Override>>,
    /// The certificate that allows this node to write overrides.
    pub certificate: Option<AuthorCertificate>,
    /// The cluster keys whose signatures are accepted.
    pub trust: Trust,
    /// The first key that was seen for each author of overrides, while the node trusted no cluster
    /// key (open mode).
    pub pins: BTreeMap<NodeId, PublicKey>,
    /// The newest beacon, an orchestrator's signed heartbeat, that the node has seen.
    pub beacon: Option<Beacon>,
    /// The latest list of orchestrators that an orchestrator has announced.
    pub orchestrators: Option<NamedOrchestrators>,
    /// The neighbours that answered most recently. The node tries them again after a restart.
    pub neighbours: Vec<PeerAddr>,
}

/// A list of orchestrators that an orchestrator has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedOrchestrators {
    /// The cluster key of the announcing orchestrator. The URLs are used for as long as this key is
    /// trusted.
    pub key: PublicKey,
    /// The URLs of the orchestrators.
    pub urls: Vec<String>,
}

/// A snapshot of the engine's state, for status pages and reports.
#[derive(Clone, Debug)]
pub struct Status {
    /// The position of the ledger that the node holds. It may not have reached the disk yet.
    pub accepted: Option<Position>,
    /// The position of the ledger that requests use.
    pub active: Option<Position>,
    /// How the stored ledger arrived: on the stream, from a peer or from disk.
    pub path: tradewind_model::protocol::follow::Path,
    /// The highest ledger position that the node has seen with a valid signature.
    pub known: Option<Position>,
    /// How long the node has known of a revision that it lacks. Zero if it is up to date.
    pub behind: Duration,
    /// The time since the newest beacon arrived by any path. `None` if no beacon has ever arrived.
    pub staleness: Option<Duration>,
    /// The state of the stream from the orchestrator.
    pub feed: tradewind_model::protocol::follow::FeedState,
    /// The URLs of the known orchestrators, each with its connect time if that was measured.
    pub orchestrators: Vec<(Arc<str>, Option<Duration>)>,
    /// Whether the ledger was confirmed by a live beacon or by enough peers.
    pub confirmed: bool,
    /// How the node came to trust its cluster key.
    pub trust: tradewind_model::ledger::trust::TrustSource,
    /// A problem that needs an operator. Empty if there is none.
    pub alarm: String,
    /// The rules whose newest version is not active on this node.
    pub rejected: Vec<tradewind_model::protocol::follow::RejectedRule>,
    /// The ledger, overrides, overlays and rules file of the node.
    pub rule_set: RuleSet,
    /// Whether this node is being taken out of service.
    pub draining: bool,
}
