//! The loop that runs the plan of an HTTP request, a TLS passthrough connection or a TCP
//! connection.
//!
//! These mechanisms can act at each step. Each one changes only its own state and what the `Sender`
//! lends to it.
//!
//! | step | phase | mechanisms |
//! |---|---|---|
//! | `Send` | through a relay | `RelaySend`, `PathWatch`, `PathComparison` |
//! | | after a relay has reported a connect timeout | `LateConnection`, `Overflow` |
//! | | through a parent | `ParentSend`, `CutOffParent` |
//! | | directly, with a fallback | `PathWatch`, `PathComparison` |
//! | | connecting | `Connector`; if that is slow also `LateConnection`, `Overflow`, `ReplicaRace` |
//! | | writing and waiting | `RequestWriter`, `LargeHead`; for passthrough `Hello`, `LateConnection` |
//! | | after a response | `CutOffParent`, `HeldResponse` |
//! | | after a failure | `FailedSend`, `LastSendError`, `ProvenPath`, `Overflow` |
//! | `Wait` | | none |
//! | `AwaitTarget` | | `TargetWait` |
//! | `Stop` | | `LastSendError`, `HeldResponse` |
//!
//! Every wait is added to `WaitTimes`. `HedgeRace` acts before the loop, and `ReplayResponse` after it.

use tracing::debug;
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_balancer::plan::{NextSend, Plan, PlanScope, PlanStep, SendFailure};

use crate::forward::attempt::TargetResponse;
use crate::forward::context::SendContext;
use crate::forward::paths::{by_parent, by_relay};
use crate::forward::sender::{GivenUp, Sender};

/// Runs `plan` from `step` until there is a response for the client or the plan stops.
pub(super) async fn follow(
    plan: &mut Plan<'_>,
    sender: &mut Sender<'_>,
    mut step: PlanStep,
) -> Result<TargetResponse, GivenUp> {
    loop {
        log_step(sender, &step);

        step = match step {
            PlanStep::Send(next) => match sender.send(next, plan).await {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    log_failure(sender, &failure);
                    plan.next(failure, sender.timing(), sender)
                }
            },
            PlanStep::Wait(pause) => {
                sender.wait(pause).await;
                plan.resume(sender.timing(), sender)
            }
            // The future is boxed because few requests wait.
            PlanStep::AwaitTarget(failure) => {
                let target = Box::pin(sender.await_target(failure)).await?;
                plan.after_wait(target, sender)
            }
            PlanStep::Stop(reason, failure) => return sender.stop(reason, failure),
        };
    }
}

#[inline]
fn log_step(sender: &Sender<'_>, step: &PlanStep) {
    match step {
        PlanStep::Send(NextSend { target, path, connection, purpose }) => debug!(
            request_id = request_id(sender),
            rule = sender.context().attempt.route.id.as_str(),
            url = &*sender.context().upstream(*target).known.text,
            ip = sender.context().upstream(*target).replica().map(tracing::field::display),
            via = describe(sender.context(), *target, *path),
            ?connection,
            ?purpose,
            latency_ms = latency_ms(sender, *target),
            is_exploration = sender.context().attempt.is_exploration(),
            "sending a request"
        ),
        PlanStep::Wait(pause) => {
            debug!(request_id = request_id(sender), ?pause, "waiting before the next attempt");
        }
        PlanStep::AwaitTarget(_) => {
            debug!(request_id = request_id(sender), "waiting for a target to become available")
        }
        PlanStep::Stop(..) if sender.context().scope == PlanScope::Attempt => {
            debug!(request_id = request_id(sender), "single attempt failed");
        }
        PlanStep::Stop(reason, failure) => debug!(
            request_id = request_id(sender),
            reason = reason.as_str(),
            blame = ?failure.blame,
            "no further attempt"
        ),
    }
}

/// Describes a path to a target for the log.
fn describe(context: SendContext<'_>, target: usize, path: Option<ForwardingPath>) -> String {
    let node = match path {
        Some(ForwardingPath::Direct) => return "direct".to_owned(),
        Some(parent @ ForwardingPath::Parent(_)) => {
            by_parent::find(context.exchange, parent).map(|it| it.relay.clone())
        }
        Some(relay) => by_relay::find(context, target, relay),
        None => None,
    };
    node.map_or("no relay".to_owned(), |node| node.to_string())
}

/// The node's estimate of the time to a target's response head, if it has one.
fn latency_ms(sender: &Sender<'_>, target: usize) -> Option<f64> {
    let now = sender.context().exchange.worker.clock.now();
    Some(sender.context().upstream(target).known.cell.readings(now)?.latency_ms)
}

fn log_failure(sender: &Sender<'_>, failure: &SendFailure) {
    let SendFailure { cause, blame, delivery, status, .. } = failure;
    debug!(
        request_id = request_id(sender),
        ?cause,
        ?blame,
        ?delivery,
        status = status.as_u16(),
        "attempt failed"
    );
}

fn request_id<'a>(sender: &'a Sender<'_>) -> Option<&'a str> {
    sender.context().exchange.request_id()?.to_str().ok()
}
