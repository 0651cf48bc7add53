//! The attempt for a connection that is passed through: it ends with the target's answer to the hello.
//!
//! The kernel of a frozen target still accepts connections, so only that answer shows that the target
//! works. A hello has no effect by itself, and can go to another target until the client has an answer.

use std::time::Duration;

use http::{Response, StatusCode};
use tokio::time::{Instant, timeout_at};
use tradewind_routing::balance::Standing;

use crate::exchange::Exchange;
use crate::exchange::upgrade::UpgradeRequest;
use crate::forward::attempt::{FailedAttempt, TargetAttempt, TargetResponse};
use crate::forward::retry::Retries;
use crate::forward::target_path::TargetPath;
use crate::transport::body::RequestBody;
use crate::transport::failure::Failure;
use crate::transport::header_presence::HeaderPresence;
use crate::upstream::pool::Lease;

impl TargetAttempt<'_> {
    /// Sends the hello over a new connection, and waits for the first bytes of the target. `of_relay` is the
    /// response with which a relay has opened the tunnel.
    pub(super) async fn pass_hello(
        &mut self,
        mut lease: Lease,
        of_relay: Option<Response<HeaderPresence>>,
        exchange: &Exchange,
        retries: &Retries<'_>,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        let head = of_relay.unwrap_or_else(|| switching_protocols(exchange));
        let awaits_answer =
            !matches!(self.path, TargetPath::Relayed) && !self.route.payload.policy.is_tcp();
        let hello = match &exchange.upgrade {
            UpgradeRequest::Bytes(hello) if awaits_answer => hello,
            // TCP has no hello, and another node sends its own once it has this response.
            _ => return Ok(TargetResponse { head, lease, at: self.worker.clock.now() }),
        };
        let begun = Instant::now();
        self.sent(self.worker.clock.at(begun.into_std()));
        let connect = self.route.payload.policy.timeouts.connect;
        let mut until = exchange.begun() + exchange.head_timeout;
        until = exchange.deadline.map_or(until, |end| end.min(until));
        // Without an alternative, a late answer is better than none.
        let has_alternative = self.has_alternative(retries);
        if has_alternative {
            until = until.min(begun + connect);
        }
        let answer = timeout_at(until, lease.send_hello(hello)).await;
        *waited += begun.elapsed();
        let failure = match answer {
            Ok(true) => {
                exchange.recorder.received(hello.len());
                return Ok(TargetResponse { head, lease, at: self.worker.clock.now() });
            }
            Ok(false) => Failure::BadResponse,
            Err(_) => {
                self.cut_short = self.excuse_own_delay(begun, until - begun)
                    || !retries.tried().is_empty() && begun.elapsed() < connect;
                self.timeout_failure(&lease)
            }
        };
        Err(FailedAttempt::new(failure, has_alternative.then(|| RequestBody::empty(self.progress))))
    }

    /// Whether another attempt could reach another server, which has not failed itself.
    fn has_alternative(&self, retries: &Retries<'_>) -> bool {
        // Only the relay knows the replicas of a name.
        let may_have_replicas = matches!(self.path, TargetPath::Relay(_))
            && self.target().endpoint.address.literal().is_none();
        let (cells, now) = (self.route.payload.cells(), self.worker.clock.now());
        let has_other = self.route.payload.upstreams.iter().enumerate().any(|(index, other)| {
            index != self.index
                && other.weight > 0
                && matches!(other.standing(&cells, now), Standing::Ready | Standing::Unknown)
                && !cells.of(&other.known.cell).is_failing()
                && !retries.tried().contains(&index)
        });
        retries.has_attempt() && (has_other || may_have_replicas)
    }
}

fn switching_protocols(exchange: &Exchange) -> Response<HeaderPresence> {
    let mut head = Response::new(HeaderPresence::default());
    *head.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    exchange.upgrade.announce(|name, value| _ = head.headers_mut().insert(name, value));
    head
}
