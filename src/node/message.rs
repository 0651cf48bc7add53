//! Messages to the driver: inputs for the engine, and requests that wait for its response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tradewind_control::messages::not_stored::NotStored;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::writer::WriterKey;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::purge::Purge;
use tradewind_model::protocol::report_details::NodeLinks;
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::rule::rate_limit::UsageReport;
use tradewind_replication::effects::{
    Input, OverrideWrite, StreamMessage, Ticket, WriteRefused, Written,
};
use tradewind_replication::purges::effects::PurgeRefused;
use tradewind_replication::purges::issuer::Receipt;

use super::activation::Activated;
use super::subscriber::failure::FollowFailure;

/// A message in the driver's mailbox.
pub(crate) enum DriverMessage {
    /// An input for the engine.
    Input(Box<Input>),
    /// The activation thread has changed the active rules.
    Activated(Activated),
    /// The rules file cannot be loaded, for this reason.
    RulesFileFailed(Arc<str>),
    /// Sets or clears an alarm of the process that hosts the node, for `tradewind check`.
    Alarm(Option<String>),
    /// Why a provisional node has no certificate yet, and which seed it follows.
    Provisional(Arc<str>),
    /// The follow stream has ended.
    StreamEnded { ticket: Ticket, failure: FollowFailure },
    /// The time to connect to an orchestrator, or why that failed.
    Measured { url: Arc<str>, outcome: Result<Duration, FollowFailure> },
    /// A digest from a peer, which waits for the reply.
    Digest { digest: Box<Digest>, reply: DigestReplySender },
    /// Makes the current drain persist across restarts.
    KeepDrain,
    /// The orchestrator has set a new budget for this node's traffic summaries.
    SummaryBudget(SummaryBudget),
    /// Rules written at the peer port while no orchestrator is reachable.
    Write {
        writes: Vec<OverrideWrite>,
        /// The signing key from the caller's token, if the token has one.
        writer: Option<Box<WriterKey>>,
        reply: oneshot::Sender<Result<Vec<Written>, WriteRefused>>,
    },
    /// Overlays to set, each with its data and expiry. `None` removes the rule's overlay.
    Overlays {
        overlays: Vec<(RuleId, Option<(Bytes, Moment)>)>,
        reply: oneshot::Sender<Result<Vec<Written>, WriteRefused>>,
    },
    /// Purges that this node must issue itself, because no orchestrator has accepted them.
    Purge { purges: Vec<Purge>, is_awaited: bool, reply: PurgeReply },
    /// The latest traffic summary, for the node's next report.
    Traffic(Box<TrafficSummary>),
    /// The neighbours and targets of this node, for its next report.
    Links(Arc<NodeLinks>),
    /// Reports of how much of the shared rate limits clients have used.
    Usage(Vec<UsageReport>),
    /// Requests a reply once the rules of all earlier messages are active or rejected.
    Settled(oneshot::Sender<()>),
    /// Reconnects to the orchestrator, so that it sees the node's new certificate.
    Reconnect,
    /// Stops the driver, which replies once the state is stored.
    End(EndCause, oneshot::Sender<()>),
}

/// Answers a `DriverMessage::Digest`.
pub(crate) type DigestReplySender = oneshot::Sender<DigestReply>;

/// Answers a `DriverMessage::Purge`.
pub(crate) type PurgeReply =
    oneshot::Sender<Result<(Receipt, Result<(), NotStored>), PurgeRefused>>;

/// Why the driver stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndCause {
    /// Another process has taken over as this node.
    Replaced,
    /// The node shuts down without a successor, and reports this to the orchestrator.
    ForGood,
}

impl DriverMessage {
    pub(crate) fn input(input: Input) -> DriverMessage {
        DriverMessage::Input(Box::new(input))
    }

    /// Whether the message has so many rules that the engine may need milliseconds to process it.
    pub(crate) fn is_long_work(&self) -> bool {
        let DriverMessage::Input(input) = self else { return false };
        let rules = match &**input {
            Input::FileRead { rules, .. } => rules.len(),
            Input::Stream { message: StreamMessage::Delta(delta), .. } => delta.records.len(),
            Input::PullAnswered { pulled, .. } | Input::Seeded { pulled, .. } => {
                pulled.delta.as_ref().map_or(0, |delta| delta.records.len())
                    + pulled.overrides.len()
            }
            _ => 0,
        };
        rules > QUICK_RULES
    }
}

/// The most rules in a message that is still quick to process. The engine applies this many in well
/// under a millisecond.
const QUICK_RULES: usize = 500;
