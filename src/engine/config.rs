//! What a node's engine is given once, at its start.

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

/// Who the node is and whom it is to know.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// Its name.
    pub node: NodeId,
    /// Where it stands; empty when not said.
    pub region: String,
    /// What rules may select it by.
    pub labels: BTreeMap<String, String>,
    /// Where peers reach it.
    pub peer_address: PeerAddr,
    /// Where clients reach it; shown to people only.
    pub traffic_addresses: Vec<String>,
    /// The release of its program.
    pub program_version: String,
    /// Its own key, for overrides.
    pub key: PrivateKey,
    /// Cluster keys from configuration; none to learn them.
    pub trusted: Vec<PublicKey>,
    /// URLs of the configured orchestrators. They name others, which are used besides.
    pub orchestrators: Vec<String>,
    /// Peers to begin with; never forgotten.
    pub seeds: Vec<PeerAddr>,
    /// Whom to gossip with.
    pub topology: Topology,
    /// The pace of everything.
    pub pace: Pace,
}

/// Whom to gossip with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topology {
    /// Find out: this many close ones, and this many random ones.
    Discover {
        /// Closest by measured round trip.
        near: usize,
        /// Random, to hold the overlay together.
        far: usize,
    },
    /// These, always.
    Fixed(Vec<PeerAddr>),
}

/// What a node keeps on its disk, and finds there at its start.
#[derive(Clone, Debug, Default)]
pub struct StoredState {
    /// The fleet's rules.
    pub ledger: Option<Ledger>,
    /// The ledger that another history replaced, until an orchestrator has seen it.
    pub set_aside: Option<Ledger>,
    /// The highest position ever applied; the ledger may be below it only when it was damaged.
    pub high_water: Option<Position>,
    /// The winning overrides, verified before they were kept.
    pub overrides: OverrideSet,
    /// This node's own overrides that no orchestrator has acknowledged yet.
    pub authored: OrdMap<(RuleId, Version), Arc<Override>>,
    /// Why this node may write overrides.
    pub certificate: Option<AuthorCertificate>,
    /// Whose signature counts.
    pub trust: Trust,
    /// In open mode: which key each author was first seen with.
    pub pins: BTreeMap<NodeId, PublicKey>,
    /// The newest beacon seen.
    pub beacon: Option<Beacon>,
    /// The orchestrators that one of them named last.
    pub orchestrators: Option<NamedOrchestrators>,
    /// The peers that answered last: a node begins with them where nobody names others.
    pub neighbours: Vec<PeerAddr>,
}

/// Orchestrators as one of them named them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedOrchestrators {
    /// The key of the one that did: they count as long as it is trusted.
    pub key: PublicKey,
    /// Their URLs.
    pub urls: Vec<String>,
}

/// A look into the engine, for status pages and reports.
#[derive(Clone, Debug)]
pub struct Status {
    /// Stored here.
    pub accepted: Option<Position>,
    /// In use by requests.
    pub active: Option<Position>,
    /// Which way the accepted position came.
    pub path: tradewind_model::protocol::follow::Path,
    /// The highest position that a valid signature vouches for.
    pub known: Option<Position>,
    /// How long the node has known of something that it lacks; zero when it lacks nothing.
    pub behind: Duration,
    /// Since a higher tick first arrived, by whatever path; none when no beacon ever came.
    pub staleness: Option<Duration>,
    /// How the node sees its stream.
    pub feed: tradewind_model::protocol::follow::FeedState,
    /// URLs of the orchestrators that it knows, with the time to connect where it was measured.
    pub orchestrators: Vec<(Arc<str>, Option<Duration>)>,
    /// Whether the ledger was confirmed by a live beacon or by enough peers.
    pub confirmed: bool,
    /// Where trust comes from.
    pub trust: tradewind_model::ledger::trust::TrustSource,
    /// What needs an operator; empty when all is well.
    pub alarm: String,
    /// Rules not in force here at their newest version.
    pub rejected: Vec<tradewind_model::protocol::follow::RejectedRule>,
    /// Everything that is held about rules.
    pub rule_set: RuleSet,
    /// Whether this node is being taken out of service.
    pub draining: bool,
}
