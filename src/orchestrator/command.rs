//! What the driver is asked for, and what it answers.

use tokio::sync::oneshot;
use tradewind_control::wire::rules::readiness::NoHealthCheck;
use tradewind_engine::commits::recovery::{Consent, Offer, RecoverError, Recovered};
use tradewind_engine::commits::write::{Answer, Write};
use tradewind_engine::commits::write_error::WriteError;
use tradewind_engine::fleet::followers::Forgetting;
use tradewind_engine::protection::older_nodes::NodesTooOld;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::head::{Head, Position, SignedHead};
use tradewind_model::ledger::overrides::Override;
use tradewind_model::protocol::follow::{Hello, Settled};

use super::etcd::log::News;
use super::expressions::TooLarge;
use crate::host_claim::HostClaim;
use crate::indexes::formats::UnknownField;
use crate::indexes::ports::PortError;

/// What the driver is asked for.
pub(crate) enum Command {
    /// A write, with the claim of its author if that is limited to hosts.
    Write(Write, Option<Box<HostClaim>>, oneshot::Sender<Result<Answer, DriverError>>),
    /// Overrides from a node; no answer behind a fence.
    HandIn(Vec<Override>, oneshot::Sender<Vec<Settled>>),
    /// A node said hello; with what is to be remembered, if that is new. Whatever its head says
    /// against this orchestrator was sent before.
    Greeted(NodeId, Option<Box<Hello>>),
    /// A node ended normally.
    ShutDown(NodeId),
    /// Removes a node that is gone: for an operator, or because it has left its group.
    Forget(NodeId, oneshot::Sender<Result<Forgetting, DriverError>>),
    /// An operator discards archived versions of a rule: one, or all.
    Discard(RuleId, Option<u64>, oneshot::Sender<Result<u64, DriverError>>),
    /// A node holds a head that may be news; answered once no write can be lost to it.
    Saw(NodeId, SignedHead, oneshot::Sender<()>),
    /// A node sent its ledger. It may have moved on from the head that it was asked for.
    Offer(Box<Offer>, Head),
    /// Time for a beacon.
    Beat,
    /// Merge these and what nodes sent, and take writes again.
    Recover(Vec<Offer>, Request, oneshot::Sender<Result<Recovery, DriverError>>),
    /// Answered once everything is here that other orchestrators have written before.
    CatchUp(oneshot::Sender<()>),
    /// Something about the log that is shared with other orchestrators.
    Log(News),
    /// The end.
    Stop,
}

/// What a command is answered once its group is stored.
pub(crate) enum Reply {
    /// Nobody waits, or not for a word.
    Done,
    Write(Result<Answer, DriverError>),
    HandIn(Vec<Settled>),
    Forget(Result<Forgetting, DriverError>),
    Discard(Result<u64, DriverError>),
    Recover(Result<Recovery, DriverError>),
}

/// What a recovery led to, or why nothing was touched.
pub(crate) type Recovery = Result<Outcome, RecoverError>;

/// How a recovery is asked for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Request {
    pub(crate) consent: Consent,
    /// Only say what would become of it.
    pub(crate) dry_run: bool,
}

/// What a recovery led to.
pub(crate) struct Outcome {
    pub(crate) recovered: Recovered,
    pub(crate) position: Position,
    pub(crate) rules: usize,
}

/// Why the driver did not do as asked.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DriverError {
    /// The write was refused; nothing was touched.
    #[error("{0}")]
    Write(WriteError),
    /// The author may not write for these hosts; nothing was touched.
    #[error("{0}")]
    Forbidden(String),
    /// The store failed: whether the write is stored is not known.
    #[error("whether this was written is not known: the store failed: {0}")]
    Unknown(String),
    /// The store takes no writes; nothing was touched.
    #[error("nothing was written: {0}")]
    Unavailable(String),
    /// A rule's path expressions don't fit beside those of all others; nothing was touched.
    #[error("rule {} cannot be accepted: {}", .0.rule, .0.reason)]
    Expressions(TooLarge),
    /// Known nodes would not apply a protecting site; nothing was touched.
    #[error("{0}")]
    NodesTooOld(NodesTooOld),
    /// Known nodes do not understand a field of a rule; nothing was touched.
    #[error("{0}")]
    UnknownField(UnknownField),
    /// A `ready` rule would name a rule without health checks; nothing was touched.
    #[error("{0}")]
    NoHealthCheck(NoHealthCheck),
    /// A rule names a port that it cannot have; nothing was touched.
    #[error("{0}")]
    Port(PortError),
    /// Too many writes wait already; nothing was touched.
    #[error("too many writes wait for the fleet to report")]
    Busy,
    /// The orchestrator is going down.
    #[error("the orchestrator is going down")]
    Stopped,
}

impl Command {
    /// Answers the sender of the command, if it still waits.
    pub(crate) fn answer(self, reply: Reply) {
        match (self, reply) {
            (Command::Write(_, _, to), Reply::Write(answer)) => drop(to.send(answer)),
            (Command::HandIn(_, to), Reply::HandIn(settled)) => drop(to.send(settled)),
            (Command::Forget(_, to), Reply::Forget(forgetting)) => drop(to.send(forgetting)),
            (Command::Discard(_, _, to), Reply::Discard(discarded)) => drop(to.send(discarded)),
            (Command::Recover(_, _, to), Reply::Recover(outcome)) => drop(to.send(outcome)),
            (Command::Saw(_, _, to) | Command::CatchUp(to), _) => drop(to.send(())),
            _ => {}
        }
    }

    /// Says why nothing came of it. A node gets no words, and hands in again.
    pub(crate) fn fail(self, why: &DriverError) {
        let reply = match &self {
            Command::Write(..) => Reply::Write(Err(why.clone())),
            Command::Forget(..) => Reply::Forget(Err(why.clone())),
            Command::Discard(..) => Reply::Discard(Err(why.clone())),
            Command::Recover(..) => Reply::Recover(Err(why.clone())),
            _ => Reply::Done,
        };
        self.answer(reply);
    }

    /// Whether its caller has gone, and takes it for failed: nothing may come of it later.
    pub(crate) fn is_abandoned(&self) -> bool {
        match self {
            Command::Write(_, _, to) => to.is_closed(),
            Command::Forget(_, to) => to.is_closed(),
            Command::Discard(_, _, to) => to.is_closed(),
            Command::Recover(_, _, to) => to.is_closed(),
            _ => false,
        }
    }

    /// Whether the sender of the command waits for its result.
    pub(crate) fn has_caller(&self) -> bool {
        matches!(
            self,
            Command::Write(..) | Command::Forget(..) | Command::Discard(..) | Command::Recover(..)
        )
    }

    /// Whether it changes rules, and so waits for everything that may know more.
    pub(crate) fn writes(&self) -> bool {
        matches!(self, Command::Write(..) | Command::HandIn(..))
    }

    /// Whether this orchestrator can do it without the others.
    pub(crate) fn is_local(&self) -> bool {
        matches!(
            self,
            Command::Greeted(..) | Command::ShutDown(_) | Command::Saw(..) | Command::CatchUp(_)
        )
    }
}

impl Reply {
    /// Whether it stands although nothing was stored.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Reply::Write(answer) => answer.is_err(),
            Reply::Forget(forgetting) => !matches!(forgetting, Ok(Forgetting::Done)),
            Reply::Discard(discarded) => discarded.is_err(),
            Reply::Recover(outcome) => !matches!(outcome, Ok(Ok(_))),
            Reply::HandIn(_) | Reply::Done => false,
        }
    }
}
