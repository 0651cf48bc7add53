//! The released shape of a node's messages, whose reports and summaries lack the later fields.

use crate::ledger::delta::Delta;
use crate::ledger::overrides::Override;
use crate::protocol::follow::{Hello, Report};
use crate::protocol::purge_batch::PurgeUpdate;
use crate::reports::traffic::TrafficSummary;
use crate::rule::rate_limit::UsageReport;

/// What a node says.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "made once per message and moved once")]
pub enum FromNode {
    /// The first message of a stream.
    Hello(Box<Hello>),
    /// What the node has done.
    Report(Box<Report>),
    /// Overrides for the orchestrator to adopt.
    HandIn(Vec<Override>),
    /// The node's whole ledger, asked for by `LedgerRequest`.
    Ledger(Delta),
    /// The node ends, and another process does not take over from it. Only for an orchestrator that
    /// takes it.
    Goodbye,
    /// What its requests were like.
    Traffic(Box<TrafficSummary>),
    /// What clients have used of shared rate limits, here and at neighbours without an orchestrator.
    Usage(Vec<UsageReport>),
    /// Batches of purges that the orchestrator has asked for.
    Purges(PurgeUpdate),
}
