//! The steps that a plan returns to the proxy.

use std::time::Duration;

use tradewind_model::words;

use super::failure::SendFailure;
use crate::path_health::ForwardingPath;

/// What the proxy does next with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanStep {
    /// Send the request.
    Send(NextSend),
    /// Wait this long, and then resume the plan.
    Wait(Duration),
    /// Wait for a target to become available (`waitForTarget`), and then call `Plan::after_wait`. If
    /// the wait times out, give up with this failure.
    AwaitTarget(SendFailure),
    /// Give up with the failure of the last attempt.
    Stop(StopReason, SendFailure),
}

/// Where a request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextSend {
    /// The index of the target, or of its replica, in the rule's list.
    pub target: usize,
    /// The path to the target, or `None` if the target needs a relay and has none. The send then
    /// fails at once.
    pub path: Option<ForwardingPath>,
    /// Whether a pooled connection may be used.
    pub connection: ConnectionReuse,
    /// How this send relates to the previous send.
    pub purpose: Purpose,
}

/// Which connection a send may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionReuse {
    /// A pooled connection, if there is one.
    Any,
    /// A new connection, because a pooled connection has broken and the others may be stale too.
    New,
}

/// How a send relates to the previous send of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// This is the request's first send.
    First,
    /// The attempt continues on another connection or stream.
    SamePath,
    /// The attempt continues on the next path.
    NextPath,
    /// A further attempt begins.
    NextAttempt,
}

words! {
    /// Why a request gets no further attempt. The access log shows the reason in the field
    /// `no_retry`.
    pub enum StopReason {
        /// The client's upload has failed, or its request head is too large for the target.
        ClientError = "client_error",
        /// The target may have processed the request, and its method allows no repetition.
        NotIdempotent = "not_idempotent",
        /// The first copy of a write may still arrive, and would then undo later writes.
        InTransit = "in_transit",
        /// The rule does not retry this failure.
        NotInRetryOn = "not_in_retry_on",
        /// The gRPC server has forbidden a retry, or asks for too long a pause.
        Pushback = "pushback",
        /// `retry.attempts` is used up.
        NoAttemptsLeft = "no_attempts_left",
        /// Part of the request body was sent, and no copy was kept.
        BodyNotKept = "body_not_kept",
        /// All targets are down, or the failure is retried only at another target and there is none.
        NoOtherTarget = "no_other_target",
        /// The request's timeout is over, or would be after the pause.
        NoTimeLeft = "no_time_left",
        /// `retry.budget` is used up.
        NoBudgetLeft = "no_budget_left",
        /// Another plan decides about retries: the plan of the sending node, or the main plan of a
        /// hedged request.
        LeftToSender = "left_to_sender",
    }
}

/// How an attempt continues.
#[derive(Clone, Copy, Debug)]
pub(super) enum PathStep {
    SamePath,
    NextPath(ForwardingPath),
    Wait(Duration),
    /// The attempt is over. The failure's `blame` is final, and names the component at fault.
    Failed(SendFailure),
}
