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
use tradewind_routing::plan::{Environment, FailureCause, Plan, RequestDelivery, SendFailure};

use crate::compare::TestQuestion;
use crate::exchange::Exchange;
use crate::exchange::upgrade::UpgradeRequest;
use crate::forward::attempt::TargetResponse;
use crate::forward::connect::late_connection::WaitEnd;
use crate::forward::sender::{SendResult, Sender};
use crate::forward::target_path::TargetPath;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::upstream::pool::Lease;

/// How long a target must be silent before its client is moved, if the client is bound to it or
/// only a standby is left. A shorter silence may be only a pause.
const LASTING_SILENCE: Duration = Duration::from_secs(5);

impl Sender<'_> {
    /// Sends the hello over a new connection, and waits for the first bytes of the target. `of_relay` is the
    /// response with which a relay has opened the tunnel.
    pub(super) async fn pass_hello(
        &mut self,
        mut lease: Lease,
        of_relay: Option<Response<HeaderPresence>>,
        plan: &Plan<'_>,
    ) -> SendResult {
        let exchange = self.exchange;
        let clock = exchange.worker.clock;
        let policy = &self.attempt.route.payload.policy;
        let head = of_relay.unwrap_or_else(|| switching_protocols(exchange));

        let awaits_answer = !matches!(self.attempt.path, TargetPath::Relayed) && !policy.is_tcp();
        let hello = match &exchange.upgrade {
            UpgradeRequest::Bytes(hello) if awaits_answer => hello,
            // Plain TCP has no hello. On a relayed connection, the sending node sends the hello
            // after it has received this response.
            _ => return Ok(TargetResponse { head, lease, at: clock.now() }),
        };

        // Allow a retry only if another target exists, by treating the hello as unsent. Without
        // one, a late answer is better than none.
        let begun = Instant::now();
        let has_alternative = self.has_alternative(plan);
        let delivery = if has_alternative {
            RequestDelivery::Unsent
        } else {
            RequestDelivery::PossiblyDelivered
        };
        let deadline = exchange.head_deadline(exchange.begun());

        // Send the hello, and wait for the response.
        self.attempt.sent(clock.at(begun.into_std()));
        let answer = tokio::select! {
            biased;
            is_answered = lease.send_hello(hello) => Ok(is_answered),
            Some(end) = self.until_hello_is_given_up(hello, begun, plan), if has_alternative => Err(end),
            () = sleep_until(deadline) => Err(WaitEnd::Timeout),
        };
        self.waited += begun.elapsed();

        match answer {
            Ok(true) => {
                exchange.recorder.received(hello.len());
                Ok(TargetResponse { head, lease, at: clock.now() })
            }
            Ok(false) => {
                Err(self.failure(FailureCause::BadResponse, delivery, RequestFailure::BadResponse))
            }
            Err(end) => {
                // Work out whether the target had less time than the rule allows.
                let connect = policy.timeouts.connect;
                let allowed =
                    if has_alternative { deadline.min(begun + connect) } else { deadline };
                let is_cut_short = self.excuse_own_delay(begun, allowed - begun)
                    || !plan.tried().is_empty() && begun.elapsed() < connect;
                let timeout =
                    SendFailure { is_cut_short, ..self.timeout_failure(&lease, delivery) };
                Err(self.explain_timeout(timeout, end))
            }
        }
    }

    /// Completes when the hello should be sent elsewhere. Returns `None` if no alternative works.
    async fn until_hello_is_given_up(
        &self,
        hello: &Bytes,
        begun: Instant,
        plan: &Plan<'_>,
    ) -> Option<WaitEnd> {
        let rule = &self.attempt.route.payload;
        let usual_limit = begun + rule.policy.timeouts.connect;
        sleep_until(begun + rule.policy.timeouts.connect / 2).await;

        let mut others = (0..rule.upstreams.len()).filter(|other| *other != self.attempt.index);
        let is_free = others.any(|other| self.is_free_to_take(other, plan));
        let limit = if is_free { usual_limit } else { begun + LASTING_SILENCE };

        let now = self.attempt.worker.clock.now();
        if !self.may_outwait(limit) || !rule.cells().of(&self.attempt.target().cell).has_worked(now)
        {
            sleep_until(usual_limit).await;
            return Some(WaitEnd::Timeout);
        }

        let end = self.outwait(TestQuestion::AnswersHello(hello.clone()), begun, limit, plan).await;
        (end != WaitEnd::NothingWorks).then_some(end)
    }

    /// Whether a retry could reach another server that is not failing.
    fn has_alternative(&self, plan: &Plan<'_>) -> bool {
        let attempt = &self.attempt;
        // Assume that a host name behind a relay has other replicas, because only the relay knows
        // them.
        let may_have_replicas = matches!(attempt.path, TargetPath::Relay(_))
            && attempt.target().endpoint.address.literal().is_none();

        let cells = attempt.route.payload.cells();
        let has_other = attempt.route.payload.upstreams.iter().enumerate().any(|(index, other)| {
            index != attempt.index
                && other.weight > 0
                && self.is_in_service(index)
                && !cells.of(&other.known.cell).is_failing()
                && !plan.tried().contains(&index)
        });

        plan.retries().has_any() && (has_other || may_have_replicas)
    }
}

fn switching_protocols(exchange: &Exchange) -> Response<HeaderPresence> {
    let mut head = Response::new(HeaderPresence::default());
    *head.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    exchange.upgrade.announce(|name, value| _ = head.headers_mut().insert(name, value));
    head
}
