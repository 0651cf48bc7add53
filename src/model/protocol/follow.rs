//! What a node and an orchestrator say to each other on the stream, apart from deltas.
//!
//! Nouns only; their bytes are `wire`'s business.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::purge::PurgePositions;
use crate::ids::{ClusterId, NodeId, PeerAddr, RuleId, Version};
use crate::ledger::head::{Position, SignedHead};
use crate::ledger::key::PublicKey;
use crate::ledger::overrides::{AuthorCertificate, OverrideMark};
use crate::words;

/// The first message of a stream: who the node is and what it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The node's name.
    pub node: NodeId,
    /// Where it stands; empty when not said.
    pub region: String,
    /// What rules may select it by.
    pub labels: BTreeMap<String, String>,
    /// Where clients reach it.
    pub traffic_addresses: Vec<String>,
    /// Where peers reach it.
    pub peer_address: Option<PeerAddr>,
    /// The address is a guess: peers reach it where they reach the orchestrator, at this port.
    pub beside_orchestrator: bool,
    /// What it holds; none on an empty disk.
    pub head: Option<SignedHead>,
    /// Its own key, for its author certificate.
    pub key: PublicKey,
    /// The release of its program.
    pub program_version: String,
    /// Serial of the last key link it follows; 0 for none.
    pub link_serial: u64,
    /// It can be taken out of service over the stream.
    pub takes_drain_order: bool,
    /// The highest tick of a beacon that it has accepted; 0 for none.
    pub beacon_tick: u64,
    /// Beginnings of the ids of rules that can be written there; none means any. The orchestrator fills
    /// it in from the node's certificate.
    pub writes: Vec<String>,
    /// The newest cluster key that it trusts; none where it trusts nobody yet, and from earlier releases.
    pub trusted_key: Option<PublicKey>,
    /// The cluster key that certified the authority of its certificate, where it has one. The
    /// orchestrator fills it in.
    pub certified_by: Option<PublicKey>,
    /// Which fields of rules it knows: `rule::RULE_FORMAT` of its release.
    pub rule_format: u32,
    /// `compatible` or `signed`: how it proves to peers that it has the cluster token. `none` without one,
    /// `compatible-by-choice` if a flag states the default, and empty from earlier releases.
    pub peer_auth: String,
    /// Where it takes requests of other regions, `ADDRESS:PORT`; an unspecified address stands for that of
    /// the peer port. `none` where it does not, and empty from releases that know no relays.
    pub relay_address: String,
    /// Whether it has a response cache. Such a node uses parents, and may be one if it is a relay.
    pub caches: bool,
}

impl Hello {
    /// Whether the node takes requests of other regions.
    pub fn is_relay(&self) -> bool {
        self.relay_address.parse::<SocketAddr>().is_ok()
    }
}

/// A node that passes requests on to targets which only its region reaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayNode {
    /// Where it stands, and its targets.
    pub region: String,
    /// Its name.
    pub node: NodeId,
    /// Where other nodes send requests.
    pub address: SocketAddr,
}

/// What an orchestrator says to one node about the other relays.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelayList {
    /// Some relays of each region. One that is missing here may still work.
    pub relays: Vec<RelayNode>,
    /// Those of `relays` that are taken out of service.
    pub draining: Vec<NodeId>,
    /// Nodes that must not be used as relays any more, for example after `forget`.
    pub removed: Vec<NodeId>,
}

/// The orchestrator's answer to hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The fleet.
    pub cluster: ClusterId,
    /// The key that signs now.
    pub key: PublicKey,
    /// The orchestrator's word that this node may write overrides.
    pub certificate: Option<AuthorCertificate>,
    /// The orchestrator knows less than its followers and takes no writes.
    pub fenced: bool,
    /// From one beacon to the next.
    pub beacon_interval: Duration,
    /// Where some connected nodes are, for a node that knows no peer.
    pub peers: Vec<PeerAddr>,
    /// The orchestrator knows what a goodbye is.
    pub takes_goodbye: bool,
    /// Over how long the nodes of the fleet shall spread their attempts to reconnect; zero where the
    /// orchestrator does not say.
    pub reconnect_spread: Duration,
    /// From one traffic summary to the next; zero where none are wanted.
    pub summary_interval: Duration,
    /// gRPC URLs of the cluster's running orchestrators; empty where the orchestrator does not say.
    pub orchestrators: Vec<String>,
}

/// What a node has done; sent when it changes and about once a second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// Stored here.
    pub accepted: Option<Position>,
    /// In use by requests.
    pub active: Option<Position>,
    /// Which way the accepted position came.
    pub path: Path,
    /// Rules that are not in force here at their newest version.
    pub rejected: Vec<RejectedRule>,
    /// How the node sees its stream.
    pub feed: FeedState,
    /// How many overrides it holds.
    pub overrides: u64,
    /// Whether it is being taken out of service.
    pub draining: bool,
    /// Requests since its start.
    pub requests: u64,
    /// What needs an operator; empty when all is well.
    pub alarm: String,
    /// How many nodes it gossips with; none where it does not say, or shall have no neighbours.
    pub neighbours: Option<u32>,
    /// The purges that its cache has applied; none from releases without a cache.
    pub purges: Option<PurgePositions>,
}

/// A rule that a node could not put in force; the version before it serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRule {
    /// Which rule.
    pub id: RuleId,
    /// The version that was rejected.
    pub version: Version,
    /// Why, for people.
    pub why: String,
}

words! {
    /// Which way a revision came to a node.
    pub enum Path {
        /// From the orchestrator.
        Stream = "stream",
        /// From a peer.
        Peer = "peer",
        /// From its own disk.
        Disk = "disk",
    }

    /// How a node sees its stream from the orchestrator.
    pub enum FeedState {
        /// Nothing newer is known than what has arrived.
        Live = "live",
        /// Something newer is known, and it should have arrived.
        Lagging = "lagging",
        /// No stream, or a silent one.
        Lost = "lost",
    }
}

/// What became of an override that was handed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// Which override.
    pub mark: OverrideMark,
    /// What became of it.
    pub outcome: SettledOutcome,
    /// For people; may be empty.
    pub why: String,
}

words! {
    /// What became of an override that was handed in.
    pub enum SettledOutcome {
        /// It is in the ledger now, at its own version.
        Adopted = "adopted",
        /// The ledger was at or past its version.
        Void = "void",
        /// The ledger had moved on from its base: filed in the rule's history, not in force.
        Conflict = "conflict",
        /// It does not hold.
        Refused = "refused",
    }
}
