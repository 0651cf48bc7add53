//! The attempt for a connection that is passed through: it ends with the target's answer to the hello.
//!
//! The kernel of a frozen target still accepts connections, so only that answer shows that the target
//! works. A hello has no effect by itself, and can go to another target until the client has an answer.

use http::{Response, StatusCode};
use tokio::time::{Instant, timeout_at};
use tradewind_routing::balance::Standing;
use tradewind_routing::plan::{Cause, Delivery, Plan, SendFailure};

use crate::exchange::Exchange;
use crate::exchange::upgrade::UpgradeRequest;
use crate::forward::attempt::TargetResponse;
use crate::forward::sender::{SendResult, Sender};
use crate::forward::target_path::TargetPath;
use crate::transport::failure::Failure;
use crate::transport::header_presence::HeaderPresence;
use crate::upstream::pool::Lease;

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
            // TCP has no hello, and another node sends its own once it has this response.
            _ => return Ok(TargetResponse { head, lease, at: clock.now() }),
        };

        // Without an alternative, a late answer is better than none, and the hello counts as delivered.
        let begun = Instant::now();
        let connect = policy.timeouts.connect;
        let mut until = exchange.head_deadline(exchange.begun());
        let mut delivery = Delivery::PossiblyDelivered;
        if self.has_alternative(plan) {
            until = until.min(begun + connect);
            delivery = Delivery::Unsent;
        }

        self.attempt.sent(clock.at(begun.into_std()));
        let answer = timeout_at(until, lease.send_hello(hello)).await;
        self.waited += begun.elapsed();

        match answer {
            Ok(true) => {
                exchange.recorder.received(hello.len());
                Ok(TargetResponse { head, lease, at: clock.now() })
            }
            Ok(false) => Err(self.failure(Cause::BadResponse, delivery, Failure::BadResponse)),
            Err(_) => {
                let is_cut_short = self.excuse_own_delay(begun, until - begun)
                    || !plan.tried().is_empty() && begun.elapsed() < connect;
                Err(SendFailure { is_cut_short, ..self.timeout_failure(&lease, delivery) })
            }
        }
    }

    /// Whether another attempt could reach another server, which has not failed itself.
    fn has_alternative(&self, plan: &Plan<'_>) -> bool {
        let attempt = &self.attempt;
        // Only the relay knows the replicas of a name.
        let may_have_replicas = matches!(attempt.path, TargetPath::Relay(_))
            && attempt.target().endpoint.address.literal().is_none();

        let cells = attempt.route.payload.cells();
        let now = attempt.worker.clock.now();
        let has_other = attempt.route.payload.upstreams.iter().enumerate().any(|(index, other)| {
            index != attempt.index
                && other.weight > 0
                && matches!(other.standing(&cells, now), Standing::Ready | Standing::Unknown)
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
