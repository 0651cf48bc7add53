//! The attempt for a TLS passthrough connection, which ends when the target answers the
//! ClientHello.
//!
//! The kernel of a frozen target still accepts connections, so only a response proves that the
//! target works. A ClientHello has no side effects, so it can be sent to another target until the
//! client has received a response.

use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use tokio::time::{Instant, sleep_until};
use tradewind_balancer::plan::{Environment, FailureCause, Plan, RequestDelivery, SendFailure};

use crate::compare::TestQuestion;
use crate::exchange::Exchange;
use crate::exchange::upgrade::UpgradeRequest;
use crate::forward::attempt::TargetAttempt;
use crate::forward::connect::late_connection::{LateConnection, ProvenPath, WaitEnd, may_outwait};
use crate::forward::context::SendContext;
use crate::forward::failed_send::FailedSend;
use crate::forward::target_path::TargetPath;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::upstream::pool::Lease;

/// How long a target must be silent before its client is moved, if the client is bound to it or
/// only a standby is left. A shorter silence may be only a pause.
const LASTING_SILENCE: Duration = Duration::from_secs(5);

/// One send of a client's hello.
pub(super) struct Hello<'r> {
    exchange: &'r Exchange,
    bytes: &'r Bytes,
    begun: Instant,
    /// Whether a retry could reach another server. Without one, a late answer is better than none.
    has_alternative: bool,
}

impl<'r> Hello<'r> {
    /// Returns the hello that this node has to send now.
    ///
    /// Plain TCP has no hello. On a relayed connection, the sending node sends the hello after it
    /// has received the relay's response.
    pub(super) fn of(
        exchange: &'r Exchange,
        attempt: &TargetAttempt<'_>,
        env: &impl Environment,
        plan: &Plan<'_>,
    ) -> Option<Hello<'r>> {
        if matches!(attempt.path, TargetPath::Relayed) || attempt.route.payload.policy.is_tcp() {
            return None;
        }
        let UpgradeRequest::Bytes(bytes) = &exchange.upgrade else { return None };

        let begun = Instant::now();
        Some(Hello { exchange, bytes, begun, has_alternative: has_alternative(attempt, env, plan) })
    }

    pub(super) fn begun(&self) -> Instant {
        self.begun
    }

    /// Sends the hello, and waits for the first bytes of the target. Returns whether it has answered,
    /// or why the wait has ended.
    pub(super) async fn send(
        &self,
        lease: &mut Lease,
        context: SendContext<'_>,
        env: &impl Environment,
        plan: &Plan<'_>,
    ) -> Result<bool, WaitEnd> {
        tokio::select! {
            biased;
            is_answered = lease.send_hello(self.bytes) => Ok(is_answered),
            Some(end) = self.until_given_up(context, env, plan), if self.has_alternative => Err(end),
            () = sleep_until(self.deadline()) => Err(WaitEnd::Timeout),
        }
    }

    /// Records the `answer` that `send` has returned, and fails unless the target has responded.
    pub(super) fn review(
        &self,
        answer: Result<bool, WaitEnd>,
        lease: &Lease,
        attempt: &mut TargetAttempt<'_>,
        proven_path: &mut ProvenPath,
        plan: &Plan<'_>,
    ) -> Result<(), FailedSend> {
        let Hello { begun, has_alternative, .. } = *self;

        // Allow a retry only if another target exists, by treating the hello as unsent.
        let delivery = if has_alternative {
            RequestDelivery::Unsent
        } else {
            RequestDelivery::PossiblyDelivered
        };

        match answer {
            Ok(true) => {
                self.exchange.recorder.received(self.bytes.len());
                Ok(())
            }
            Ok(false) => Err(FailedSend::new(
                FailureCause::BadResponse,
                delivery,
                RequestFailure::BadResponse,
            )),
            Err(end) => {
                // Work out whether the target had less time than the rule allows.
                let connect = attempt.route.payload.policy.timeouts.connect;
                let deadline = self.deadline();
                let allowed =
                    if has_alternative { deadline.min(begun + connect) } else { deadline };
                let is_cut_short = attempt.excuse_own_delay(begun, allowed - begun)
                    || !plan.tried().is_empty() && begun.elapsed() < connect;

                let failed = FailedSend::of_timeout(lease, delivery, attempt);
                Err(failed.map(|timeout| {
                    end.explain(SendFailure { is_cut_short, ..timeout }, attempt, proven_path)
                }))
            }
        }
    }

    fn deadline(&self) -> Instant {
        self.exchange.head_deadline(self.exchange.begun())
    }

    /// Completes when the hello should be sent elsewhere. Returns `None` if no alternative works.
    async fn until_given_up(
        &self,
        context: SendContext<'_>,
        env: &impl Environment,
        plan: &Plan<'_>,
    ) -> Option<WaitEnd> {
        let begun = self.begun;
        let rule = &context.attempt.route.payload;
        let usual_limit = begun + rule.policy.timeouts.connect;
        sleep_until(begun + rule.policy.timeouts.connect / 2).await;

        let late = LateConnection::new(context, env, plan, begun);
        let mut others = (0..rule.upstreams.len()).filter(|other| *other != context.attempt.index);
        let is_free = others.any(|other| late.is_free_to_take(other));
        let limit = if is_free { usual_limit } else { begun + LASTING_SILENCE };

        let now = context.attempt.worker.clock.now();
        if !may_outwait(context, limit)
            || !rule.cells().of(&context.attempt.target().cell).has_worked(now)
        {
            sleep_until(usual_limit).await;
            return Some(WaitEnd::Timeout);
        }

        let end = late.outwait(TestQuestion::AnswersHello(self.bytes.clone()), limit).await;
        (end != WaitEnd::NothingWorks).then_some(end)
    }
}

/// Whether a retry could reach another server that is not failing.
fn has_alternative(attempt: &TargetAttempt<'_>, env: &impl Environment, plan: &Plan<'_>) -> bool {
    // Assume that a host name behind a relay has other replicas, because only the relay knows
    // them.
    let may_have_replicas = matches!(attempt.path, TargetPath::Relay(_))
        && attempt.target().endpoint.address.literal().is_none();

    let cells = attempt.route.payload.cells();
    let has_other = attempt.route.payload.upstreams.iter().enumerate().any(|(index, other)| {
        index != attempt.index
            && other.weight > 0
            && env.is_in_service(index)
            && !cells.of(&other.known.cell).is_failing()
            && !plan.tried().contains(&index)
    });

    plan.retries().has_any() && (has_other || may_have_replicas)
}

/// The response that opens the tunnel of a client whose bytes go directly to the target.
pub(super) fn switching_protocols(exchange: &Exchange) -> Response<HeaderPresence> {
    let mut head = Response::new(HeaderPresence::default());
    *head.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    exchange.upgrade.announce(|name, value| _ = head.headers_mut().insert(name, value));
    head
}
