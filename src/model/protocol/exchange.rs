//! Whole things that are said: over a node's stream, and in a peer's answer to a pull.
//!
//! How they are cut into messages is `wire`'s business; what they are about is in `follow`,
//! `delta`, `head` and `manual`. Every list is bounded where it enters and where it leaves.

use super::follow::{Hello, RelayList, RelayNode, Report, Settled, Welcome};
use super::purge_batch::PurgeUpdate;
use super::report_details::ReportDetails;
use crate::ledger::delta::Delta;
use crate::ledger::head::Beacon;
use crate::ledger::key::KeyLink;
use crate::ledger::overrides::Override;
use crate::reports::outcome_counts::TrafficReport;
use crate::rule::rate_limit::{OthersUsage, UsageReport};

/// What a node says.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "made once per message and moved once")]
pub enum FromNode {
    /// The first message of a stream.
    Hello(Box<Hello>),
    /// The state of the node's rules, and that of its process and neighbours.
    Report(Box<Report>, ReportDetails),
    /// Overrides for the orchestrator to adopt.
    HandIn(Vec<Override>),
    /// The node's whole ledger, asked for by `LedgerRequest`.
    Ledger(Delta),
    /// The node ends, and another process does not take over from it. Only for an orchestrator that
    /// takes it.
    Goodbye,
    /// What its requests were like.
    Traffic(Box<TrafficReport>),
    /// What clients have used of shared rate limits, here and at neighbours without an orchestrator.
    Usage(Vec<UsageReport>),
    /// Batches of purges that the orchestrator has asked for.
    Purges(PurgeUpdate),
}

/// What the orchestrator says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FromOrchestrator {
    /// The answer to hello.
    Welcome(Box<Welcome>),
    /// What the node lacks.
    Delta(Delta),
    /// Proof of freshness.
    Beacon(Beacon),
    /// A rotation of the cluster key.
    Link(KeyLink),
    /// What became of overrides that were handed in.
    Settled(Vec<Settled>),
    /// Asks for the node's whole ledger.
    LedgerRequest,
    /// Takes the node out of service, or back in. Only for a node that takes it.
    Drain(bool),
    /// gRPC URLs of all orchestrators of the cluster, because some came or went.
    Orchestrators(Vec<String>),
    /// What clients have used of shared rate limits at other nodes. Only for a node that knows sites.
    Usage(OthersUsage),
    /// Batches of purges, or a request for them. Only for a node whose reports have positions.
    Purges(PurgeUpdate),
    /// Other relays, in place of those before. Only for a node that knows relays.
    Relays(RelayList),
    /// The parents of the cache in all regions, in place of those before. Only for a node that caches.
    Parents(Vec<RelayNode>),
}

/// One thing in a peer's answer to a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "frames are used one after another, none is kept")]
pub enum PullFrame {
    /// A rotation of the cluster key; before what needs it.
    Link(KeyLink),
    /// What the asker lacks of the ledger.
    Delta(Delta),
    /// The newest beacon the answerer holds.
    Beacon(Beacon),
    /// An override that the asker asked for.
    Override(Override),
    /// The answerer's ledger is not ahead of the asker's.
    Current,
}
