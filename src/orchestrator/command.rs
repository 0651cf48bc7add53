//! The commands that the commit driver receives, and its replies.

use tokio::sync::oneshot;
use tradewind_control::messages::rules::readiness::NoHealthCheck;
use tradewind_control::messages::rules::safety::write_check::UnsafeWrite;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::head::{Head, Position, SignedHead};
use tradewind_model::ledger::overrides::Override;
use tradewind_model::protocol::follow::{Hello, Settled};
use tradewind_monitor::fleet::followers::Forgetting;
use tradewind_replication::commits::recovery::{
    AcceptedLosses, OfferedLedger, RecoverError, Recovered,
};
use tradewind_replication::commits::write::{Write, WriteResponse};
use tradewind_replication::commits::write_error::WriteError;

use super::etcd::log::LogEvent;
use super::expressions::TooLarge;
use crate::host_claim::HostClaim;
use crate::indexes::formats::NodesTooOld;
use crate::indexes::ports::PortError;

/// A request to the commit driver.
pub(crate) enum DriverCommand {
    /// A write. If the author's token is limited to certain hosts, it comes with a `HostClaim` that
    /// the driver checks first.
    Write(Write, Option<Box<HostClaim>>, oneshot::Sender<Result<WriteResponse, DriverError>>),
    /// Rule versions that were written at a node (overrides), for the orchestrator to adopt. While
    /// writes are blocked by a fence, the reply is empty and the node keeps them.
    AdoptionRequest(Vec<Override>, oneshot::Sender<Vec<Settled>>),
    /// A node has connected. The node's `Hello` is included if it has something new to store. If
    /// the node's ledger head needs a `Saw` command, that is sent before this one.
    Greeted(NodeId, Option<Box<Hello>>),
    /// A node ended normally.
    ShutDown(NodeId),
    /// Removes a node that is gone, at an operator's request or because it has left its group.
    Forget(NodeId, oneshot::Sender<Result<Forgetting, DriverError>>),
    /// Discards one archived version of a rule, or all of them.
    Discard(RuleId, Option<u64>, oneshot::Sender<Result<u64, DriverError>>),
    /// A node has reported a ledger head that this orchestrator may not know. The reply is sent
    /// after the head has been checked, when it can no longer cause a write to be lost.
    Saw(NodeId, SignedHead, oneshot::Sender<()>),
    /// A node has sent its ledger. The `Head` is the one that was requested, and the ledger may be
    /// newer.
    OfferedLedger(Box<OfferedLedger>, Head),
    /// It is time to publish a beacon, the orchestrator's signed heartbeat.
    Beat,
    /// Merges these ledgers and the ledgers that nodes have sent, and then accepts writes again.
    Recover(Vec<OfferedLedger>, RecoveryRequest, oneshot::Sender<Result<Recovery, DriverError>>),
    /// Waits until this orchestrator has applied all earlier writes of other orchestrators.
    CatchUp(oneshot::Sender<()>),
    /// An event of the log that is shared with other orchestrators.
    Log(LogEvent),
    Stop,
}

/// The result of a command. Commands are stored in groups, and the result is sent once the whole
/// group is stored.
pub(crate) enum CommandReply {
    /// The command has no result value.
    Done,
    Write(Result<WriteResponse, DriverError>),
    AdoptionRequest(Vec<Settled>),
    Forget(Result<Forgetting, DriverError>),
    Discard(Result<u64, DriverError>),
    Recover(Result<Recovery, DriverError>),
}

/// The result of a recovery. After an error, nothing was touched.
pub(crate) type Recovery = Result<RecoveryOutcome, RecoverError>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecoveryRequest {
    pub(crate) consent: AcceptedLosses,
    /// Whether to report the outcome without applying it.
    pub(crate) dry_run: bool,
}

pub(crate) struct RecoveryOutcome {
    pub(crate) recovered: Recovered,
    pub(crate) position: Position,
    pub(crate) rules: usize,
}

/// Why a command of the driver has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DriverError {
    /// The write was refused; nothing was touched.
    #[error("{0}")]
    Write(WriteError),
    /// The author may not write for these hosts; nothing was touched.
    #[error("{0}")]
    Forbidden(String),
    /// The store failed: whether the write is stored is not known.
    #[error("write outcome unknown because of a storage error: {0}")]
    Unknown(String),
    /// The store takes no writes; nothing was touched.
    #[error("nothing was written: {0}")]
    Unavailable(String),
    /// A rule's path expressions exceed the size limit that all rules share; nothing was touched.
    #[error("rule {} was rejected: {}", .0.rule, .0.reason)]
    Expressions(TooLarge),
    /// Known nodes do not understand a field of a rule; nothing was touched.
    #[error("{0}")]
    NodesTooOld(NodesTooOld),
    /// A `ready` rule would name a rule without health checks; nothing was touched.
    #[error("{0}")]
    NoHealthCheck(NoHealthCheck),
    /// The rules would be unsafe together; nothing was touched.
    #[error("{0}")]
    Unsafe(UnsafeWrite),
    /// A rule names a port that it cannot have; nothing was touched.
    #[error("{0}")]
    Port(PortError),
    /// Too many writes wait already; nothing was touched.
    #[error("too many writes are queued waiting for node reports")]
    Busy,
    #[error("the orchestrator is shutting down")]
    Stopped,
}

impl DriverCommand {
    /// Answers the sender of the command, if it still waits.
    pub(crate) fn answer(self, reply: CommandReply) {
        match (self, reply) {
            (DriverCommand::Write(_, _, to), CommandReply::Write(answer)) => drop(to.send(answer)),
            (DriverCommand::AdoptionRequest(_, to), CommandReply::AdoptionRequest(settled)) => {
                drop(to.send(settled))
            }
            (DriverCommand::Forget(_, to), CommandReply::Forget(forgetting)) => {
                drop(to.send(forgetting))
            }
            (DriverCommand::Discard(_, _, to), CommandReply::Discard(discarded)) => {
                drop(to.send(discarded))
            }
            (DriverCommand::Recover(_, _, to), CommandReply::Recover(outcome)) => {
                drop(to.send(outcome))
            }
            (DriverCommand::Saw(_, _, to) | DriverCommand::CatchUp(to), _) => drop(to.send(())),
            _ => {}
        }
    }

    /// Replies to the command with an error. A `AdoptionRequest` gets no reply, so the node submits its
    /// overrides again.
    pub(crate) fn fail(self, why: &DriverError) {
        let reply = match &self {
            DriverCommand::Write(..) => CommandReply::Write(Err(why.clone())),
            DriverCommand::Forget(..) => CommandReply::Forget(Err(why.clone())),
            DriverCommand::Discard(..) => CommandReply::Discard(Err(why.clone())),
            DriverCommand::Recover(..) => CommandReply::Recover(Err(why.clone())),
            _ => CommandReply::Done,
        };
        self.answer(reply);
    }

    /// Whether the caller has stopped waiting. The caller then assumes a failure, so the command
    /// must not take effect later.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self {
            DriverCommand::Write(_, _, to) => to.is_closed(),
            DriverCommand::Forget(_, to) => to.is_closed(),
            DriverCommand::Discard(_, _, to) => to.is_closed(),
            DriverCommand::Recover(_, _, to) => to.is_closed(),
            _ => false,
        }
    }

    /// Whether the sender of the command waits for its result.
    pub(crate) fn has_caller(&self) -> bool {
        matches!(
            self,
            DriverCommand::Write(..)
                | DriverCommand::Forget(..)
                | DriverCommand::Discard(..)
                | DriverCommand::Recover(..)
        )
    }

    /// Whether the command changes rules. Such a command waits while nodes may have newer rules
    /// than this orchestrator.
    pub(crate) fn writes(&self) -> bool {
        matches!(self, DriverCommand::Write(..) | DriverCommand::AdoptionRequest(..))
    }

    /// Whether the command can run without the log that is shared with other orchestrators.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self,
            DriverCommand::Greeted(..)
                | DriverCommand::ShutDown(_)
                | DriverCommand::Saw(..)
                | DriverCommand::CatchUp(_)
        )
    }
}

impl CommandReply {
    /// Whether the command was refused. A refused command changes nothing, so its reply is valid
    /// even if the store then fails.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            CommandReply::Write(answer) => answer.is_err(),
            CommandReply::Forget(forgetting) => !matches!(forgetting, Ok(Forgetting::Done)),
            CommandReply::Discard(discarded) => discarded.is_err(),
            CommandReply::Recover(outcome) => !matches!(outcome, Ok(Ok(_))),
            CommandReply::AdoptionRequest(_) | CommandReply::Done => false,
        }
    }
}
