//! The top-level messages of a node's stream, and of a peer's response to a pull.
//!
//! Their payloads are defined in `follow`, `delta`, `head` and `overrides`. `control::messages`
//! encodes them and splits them into frames. Every list is bounded both when it is sent and when it
//! is received.

use super::follow::{Hello, RelayList, RelayNode, Report, Settled, Welcome};
use super::purge_batch::PurgeUpdate;
use crate::ledger::delta::Delta;
use crate::ledger::head::Beacon;
use crate::ledger::key::KeyLink;
use crate::ledger::overrides::Override;
use crate::reports::summary::TrafficSummary;
use crate::rule::rate_limit::{OthersUsage, UsageReport};

/// A message from a node to its orchestrator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "made once per message and moved once")]
pub enum FromNode {
    /// The first message of a stream.
    Hello(Box<Hello>),
    /// The state of the node's rules, process and neighbours.
    Report(Box<Report>),
    /// Overrides for the orchestrator to adopt.
    AdoptionRequest(Vec<Override>),
    /// The node's whole ledger, in response to `LedgerRequest`.
    Ledger(Delta),
    /// The node is shutting down, and no other process takes over.
    Goodbye,
    /// A summary of the node's recent requests.
    Traffic(Box<TrafficSummary>),
    /// The usage of shared rate limits at this node, and at neighbours that have no orchestrator.
    Usage(Vec<UsageReport>),
    /// Batches of purges that the orchestrator has asked for.
    Purges(PurgeUpdate),
}

/// A message from an orchestrator to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FromOrchestrator {
    /// The response to `Hello`.
    Welcome(Box<Welcome>),
    /// The ledger changes that the node lacks.
    Delta(Delta),
    /// A signed heartbeat with the orchestrator's current head.
    Beacon(Beacon),
    /// A rotation of the cluster key.
    Link(KeyLink),
    /// The outcomes of the overrides that the node sent in `AdoptionRequest`.
    Settled(Vec<Settled>),
    /// Asks for the node's whole ledger.
    LedgerRequest,
    /// Takes the node out of service (`true`) or returns it to service.
    Drain(bool),
    /// The gRPC URLs of all running orchestrators, sent when the list changes.
    Orchestrators(Vec<String>),
    /// The usage of shared rate limits at the other nodes.
    Usage(OthersUsage),
    /// Batches of purges, or a request for them. Sent once the node has reported its positions.
    Purges(PurgeUpdate),
    /// Replaces the node's list of relays.
    Relays(RelayList),
    /// Replaces the node's list of cache parents for all regions. Sent only if `Hello::caches` is
    /// set.
    Parents(Vec<RelayNode>),
}

/// One frame of a peer's response to a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "frames are used one after another, none is kept")]
pub enum PullFrame {
    /// A rotation of the cluster key. It precedes the frames that the new key has signed.
    Link(KeyLink),
    /// The ledger changes that the requester lacks.
    Delta(Delta),
    /// The newest signed heartbeat of an orchestrator that the responding peer holds.
    Beacon(Beacon),
    /// A requested override.
    Override(Override),
    /// The responding peer's ledger is not ahead of the requester's.
    Current,
}
