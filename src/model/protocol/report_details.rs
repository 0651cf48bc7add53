//! The part of a node's report that is about its process and its neighbours.
//!
//! The engine makes the other part, `Report`, which is about the rules.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::follow::RejectedRule;
use crate::ids::NodeId;
use crate::ledger::head::Position;
use crate::ledger::key::{PrivateKey, PublicKey, Signature};
use crate::moment::WallTime;
use crate::rule::ports::NamedPort;

/// The fields that the node's driver adds to the engine's report. All are empty in reports of earlier releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportDetails {
    /// Other nodes whose own reports may not arrive.
    pub sightings: Vec<Sighting>,
    /// Whether the node stays drained after a restart.
    pub keeps_drain: Option<bool>,
    /// How far its clock was ahead of the newest beacon when that arrived.
    pub ahead_of_beacon_ms: Option<i64>,
    /// Only in one report every few seconds.
    pub links: Option<Arc<NodeLinks>>,
    /// Which flags for a load balancer the node has.
    pub balancer: Option<BalancerSettings>,
    /// Its named ports.
    pub ports: Vec<NamedPort>,
}

/// The ways in which a proxy learns the client's address from a load balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BalancerSettings {
    /// From forwarding headers: `--trusted-proxies`.
    pub trusted_proxies: bool,
    /// `--proxy-protocol`.
    pub proxy_protocol: bool,
}

impl BalancerSettings {
    /// Adds the ways of another one.
    pub fn add(&mut self, other: BalancerSettings) {
        self.trusted_proxies |= other.trusted_proxies;
        self.proxy_protocol |= other.proxy_protocol;
    }
}

/// The neighbours, targets, detours and process of a node, for people. Nothing is decided by them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLinks {
    /// At most `MAX_LINKS`.
    pub neighbours: Vec<NeighbourLink>,
    /// At most `MAX_LINKS`, those of the busiest rules first.
    pub targets: Vec<TargetLink>,
    /// Whether targets were left out.
    pub has_more_targets: bool,
    /// At most `MAX_LINKS`.
    pub detours: Vec<DetourLink>,
    /// None from releases up to 0.3.0.
    pub process: Option<ProcessFigures>,
}

/// The process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessFigures {
    /// The time since it started.
    pub uptime: Duration,
    /// Its resident memory in bytes, if the system reports it.
    pub memory: Option<u64>,
    /// The bytes that it may use.
    pub memory_limit: Option<u64>,
    /// The open connections of clients.
    pub connections: u64,
}

/// A detour that the requests of a node take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetourLink {
    /// The region that it leads to.
    pub region: String,
    /// The transit region.
    pub through: String,
    /// The round trip of the whole way.
    pub rtt: Duration,
    /// That of the direct way, from before it failed if it has.
    pub direct_rtt: Option<Duration>,
    /// False if the direct way works, but is slower.
    pub is_only_path: bool,
}

/// One neighbour of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeighbourLink {
    /// Its name, or its address as long as it has not answered.
    pub name: String,
    /// The word of its `NeighbourKind`.
    pub kind: String,
    /// The round trip, once it is measured.
    pub rtt: Option<Duration>,
}

/// The latency of one target, as a node estimates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetLink {
    /// The target.
    pub url: String,
    /// The time to the response head.
    pub latency: Duration,
    /// The time since the last sample.
    pub age: Duration,
    /// The word of its `LatencySource`.
    pub source: String,
    /// Why the node avoids the target; may be empty.
    pub handicap: String,
}

/// What a node has said about itself in a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The node.
    pub node: NodeId,
    /// The time since it said so.
    pub age: Duration,
    /// The revision that is in force there; only known to be stored if `rejected` is unknown.
    pub position: Position,
    /// The rules that it has rejected. A sighting without this list is unconfirmed.
    pub rejected: Option<Vec<RejectedRule>>,
    /// Whether it has an alarm.
    pub has_alarm: bool,
    /// Its last traffic summaries, the oldest first.
    pub summaries: Vec<SignedSummary>,
}

/// A traffic summary that neighbours pass on, and cannot change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedSummary {
    /// By the node's clock. It tells a new summary from a repeated one.
    pub made: WallTime,
    /// The protobuf message.
    pub encoded: Bytes,
    /// By the node's own key.
    pub signature: Signature,
}

impl SignedSummary {
    /// Signs the summary of this node.
    pub fn new(node: &NodeId, made: WallTime, encoded: Bytes, key: &PrivateKey) -> SignedSummary {
        SignedSummary {
            signature: key.sign_tagged(&statement(node, made, &encoded)),
            made,
            encoded,
        }
    }

    /// Whether the node with this key has made it.
    pub fn is_of(&self, node: &NodeId, key: &PublicKey) -> bool {
        key.verifies_tagged(&statement(node, self.made, &self.encoded), &self.signature)
    }
}

fn statement(node: &NodeId, made: WallTime, encoded: &[u8]) -> Vec<u8> {
    [b"tradewind/summary/v1\0", node.as_str().as_bytes(), b"\0", &made.0.to_be_bytes(), encoded]
        .concat()
}

/// The summaries in one sighting. They overlap with those of the next, because sightings replace each other.
pub const MAX_SIGHTED_SUMMARIES: usize = 3;
/// The bytes of one such summary.
pub const MAX_SUMMARY_BYTES: usize = 16 << 10;

/// The neighbours, and the targets, in the links of one node.
pub const MAX_LINKS: usize = 32;
/// The sightings in one message.
pub const MAX_SIGHTINGS: usize = 256;
/// The rejected rules of all sightings in one message. Sightings beyond that become unconfirmed.
pub const MAX_SIGHTED_REJECTIONS: usize = 64;
/// An older sighting is ignored. A node without a stream sends a digest about once a second.
pub const SIGHTING_TTL: Duration = Duration::from_secs(10);
