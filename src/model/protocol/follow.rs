//! The messages on the stream between a node and its orchestrator, apart from deltas.
//!
//! The node opens the stream with `Hello`, and the orchestrator responds with `Welcome`. From then
//! on, the node sends a `Report` regularly. `control::messages` encodes these types.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::purge::PurgePositions;
use super::report_details::{BalancerSettings, IndirectReport, NodeLinks};
use crate::ids::{ClusterId, NodeId, PeerAddr, RuleId, Version};
use crate::ledger::head::{Position, SignedHead};
use crate::ledger::key::PublicKey;
use crate::ledger::overrides::{AuthorCertificate, OverrideMark};
use crate::rule::ports::NamedPort;
use crate::words;

/// The first message of a stream, with the node's identity, capabilities and ledger head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The node's name.
    pub node: NodeId,
    /// The node's region, or empty if it has none.
    pub region: String,
    /// The labels by which rules can select the node.
    pub labels: BTreeMap<String, String>,
    /// The addresses at which the node serves clients.
    pub traffic_addresses: Vec<String>,
    /// The address of the node's peer port.
    pub peer_address: Option<PeerAddr>,
    /// Whether the node runs on the orchestrator's machine, so that `peer_address` is only a guess.
    /// Peers then use the orchestrator's IP address with the node's port.
    pub beside_orchestrator: bool,
    /// The head of the node's ledger, or `None` if it has no ledger yet.
    pub head: Option<SignedHead>,
    /// The node's public key. The orchestrator certifies it, so that the node can write overrides.
    pub key: PublicKey,
    /// The release of Tradewind that the node runs.
    pub program_version: String,
    /// The highest `tick` among the orchestrators' heartbeats that the node has accepted, or 0 for
    /// none.
    pub beacon_tick: u64,
    /// The prefixes of the rule ids that may be written at the node. Empty allows all ids. The
    /// orchestrator fills this in from the node's certificate.
    pub writes: Vec<String>,
    /// The newest cluster key that the node trusts. `None` if it trusts no key yet.
    pub trusted_key: Option<PublicKey>,
    /// The cluster key that certified the CA of the node's certificate, if the node has a
    /// certificate. The orchestrator fills this in.
    pub certified_by: Option<PublicKey>,
    /// The `rule::RULE_FORMAT` of the node's release, which determines the rule fields that it
    /// understands.
    pub rule_format: u32,
    /// How the node proves to peers that it has the cluster token:
    ///
    /// - `signed` or `compatible-by-choice` if `--peer-auth` is set
    /// - `signed-outbound` without that flag, or `compatible` if the node may then still send the
    ///   token itself
    /// - `none` if the node has no token
    /// - empty in a stored hello that lacks the field
    pub peer_auth: String,
    /// The `ADDRESS:PORT` at which the node relays requests of other regions.
    ///
    /// An unspecified IP address means that of the peer port. The value is `none` if the node is
    /// not a relay. A stored hello may lack it.
    pub relay_address: String,
    /// Whether the node has a response cache. If so, it uses cache parents, and can be a parent if
    /// it is a relay.
    pub caches: bool,
}

impl Hello {
    /// Whether the node relays requests of other regions.
    pub fn is_relay(&self) -> bool {
        self.relay_address.parse::<SocketAddr>().is_ok()
    }
}

/// A relay: a node that forwards requests to targets that are reachable only from its region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayNode {
    /// The region of the relay and its targets.
    pub region: String,
    /// The relay's node name.
    pub node: NodeId,
    /// The address to which other nodes send requests.
    pub address: SocketAddr,
}

/// The list of relays that an orchestrator sends to a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelayList {
    /// A selection of the relays of each region. An unlisted relay may still work.
    pub relays: Vec<RelayNode>,
    /// The entries of `relays` that are being taken out of service.
    pub draining: Vec<NodeId>,
    /// Nodes that must not be used as relays any more, for example after `forget`.
    pub removed: Vec<NodeId>,
}

/// The orchestrator's response to `Hello`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The id of the orchestrator's fleet.
    pub cluster: ClusterId,
    /// The current cluster key.
    pub key: PublicKey,
    /// The certificate that permits the node to write overrides.
    pub certificate: Option<AuthorCertificate>,
    /// Whether the orchestrator refuses writes, because nodes hold rules that it lacks.
    pub fenced: bool,
    /// The time between two of the orchestrator's signed heartbeats.
    pub beacon_interval: Duration,
    /// The addresses of some connected nodes, for a node that knows no peer yet.
    pub peers: Vec<PeerAddr>,
    /// The period over which nodes should spread their attempts to reconnect. Zero if unspecified.
    pub reconnect_spread: Duration,
    /// The time between two traffic summaries. Zero turns summaries off.
    pub summary_interval: Duration,
    /// The gRPC URLs of the fleet's running orchestrators. Empty if unspecified.
    pub orchestrators: Vec<String>,
}

/// A node's status, which it sends after each change and about once a second.
///
/// The fields from `indirect_reports` on are empty in the first report that an orchestrator passes
/// on to another, because it keeps them apart from the node's latest report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The ledger position that the node has stored.
    pub accepted: Option<Position>,
    /// The ledger position that requests use.
    pub active: Option<Position>,
    /// How the newest position reached the node.
    pub path: Path,
    /// The rules whose newest version the node could not activate.
    pub rejected: Vec<RejectedRule>,
    /// The state of the stream, as the node sees it.
    pub feed: FeedState,
    /// The number of overrides that the node holds.
    pub overrides: u64,
    /// Whether the node is being taken out of service.
    pub draining: bool,
    /// The number of requests since the node started.
    pub requests: u64,
    /// A problem that needs an operator, such as a forked or corrupt ledger. Empty if there is
    /// none.
    pub alarm: String,
    /// The number of the node's neighbours. `None` if it is not reported, or the node is configured
    /// to have none.
    pub neighbours: Option<u32>,
    /// The purges that the node's cache has applied.
    pub purges: PurgePositions,
    /// The state of other nodes whose own reports may not reach the orchestrator.
    pub indirect_reports: Vec<IndirectReport>,
    /// Whether the node stays drained after a restart.
    pub keeps_drain: Option<bool>,
    /// How far the node's clock was ahead of the time in the orchestrator's newest heartbeat, when
    /// that arrived.
    pub ahead_of_beacon_ms: Option<i64>,
    /// The node's neighbours and targets. They are included only once every few seconds.
    pub links: Option<Arc<NodeLinks>>,
    /// How the node learns client addresses from a load balancer.
    pub balancer: Option<BalancerSettings>,
    /// The node's named ports, from `--port`.
    pub ports: Vec<NamedPort>,
}

/// A rule version that a node could not activate. The previous version keeps serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRule {
    /// The id of the rule.
    pub id: RuleId,
    /// The version that was rejected.
    pub version: Version,
    /// A human-readable reason for the rejection.
    pub why: String,
}

words! {
    /// How a revision reached a node.
    pub enum Path {
        /// The orchestrator streamed the revision.
        Stream = "stream",
        /// The node pulled the revision from a peer.
        Peer = "peer",
        /// The node loaded the revision from its own disk.
        Disk = "disk",
    }

    /// How a node sees its stream from the orchestrator.
    pub enum FeedState {
        /// The stream has delivered every revision that the node knows of.
        Live = "live",
        /// The node knows of a newer revision, which the stream should have delivered by now.
        Lagging = "lagging",
        /// The stream is disconnected or silent.
        Lost = "lost",
    }
}

/// The orchestrator's decision on one override that a node submitted for adoption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settled {
    /// The override that was submitted.
    pub mark: OverrideMark,
    /// Whether the override was adopted.
    pub outcome: SettledOutcome,
    /// A human-readable reason, which may be empty.
    pub why: String,
}

words! {
    /// The outcome of submitting an override for adoption.
    pub enum SettledOutcome {
        /// The override is now in the ledger, with its version unchanged.
        Adopted = "adopted",
        /// The ledger already had the same or a higher version.
        Void = "void",
        /// The rule had changed in the ledger since the override's base version. The override is
        /// recorded in the rule's history, but is not active.
        Conflict = "conflict",
        /// The override failed the orchestrator's checks.
        Refused = "refused",
    }
}
