//! The released shape of a node's messages, whose reports and summaries lack the later fields.

use crate::ledger::delta::Delta;
use crate::ledger::overrides::Override;
use crate::protocol::follow::{Hello, Report};
use crate::protocol::purge_batch::PurgeUpdate;
use crate::reports::traffic::TrafficSummary;
use crate::rule::rate_limit::UsageReport;

/// A message from a node to its orchestrator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "made once per message and moved once")]
pub enum FromNode {
    /// The first message of a stream.
    Hello(Box<Hello>),
    /// The node's current state.
    Report(Box<Report>),
    /// Overrides for the orchestrator to adopt.
    HandIn(Vec<Override>),
    /// The node's whole ledger, asked for by `LedgerRequest`.
    Ledger(Delta),
    /// The node is shutting down, and no other process takes over. Sent only if
    /// `Welcome::takes_goodbye` is set.
    Goodbye,
    /// A summary of the node's recent requests.
    Traffic(Box<TrafficSummary>),
    /// The usage of shared rate limits at this node, and at neighbours that have no orchestrator.
    Usage(Vec<UsageReport>),
    /// Batches of purges that the orchestrator has asked for.
    Purges(PurgeUpdate),
}
