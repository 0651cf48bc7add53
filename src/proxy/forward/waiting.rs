//! Waits for the head of a response until its deadline, and checks the connection meanwhile.
//!
//! Time spent connecting to a relay, or waiting for a silent relay, is not charged to the target.

use std::future::poll_fn;
use std::task::{Poll, ready};
use std::time::Duration;

use http::{HeaderMap, Response, StatusCode};
use tokio::time::Instant;

use crate::exchange::{Exchange, grpc};
use crate::forward::attempt::TargetAttempt;
use crate::forward::target_path::TargetPath;
use crate::transport::bodies::body::BodyProgress;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers::{self, Framing};
use crate::upstream::pool::Lease;

/// How often a request checks whether its connection was closed for being silent.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often a request checks whether its relay has answered the last PING.
const PING_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long to wait for the head of a response.
///
/// The attempt and request timeouts pause while the client is still sending, because a long upload
/// is not a slow response. If the target stops reading, the shortest of the timeouts applies.
pub(super) struct Deadlines<'a> {
    pub(super) per_try: Duration,
    pub(super) idle: Duration,
    pub(super) exchange: &'a Exchange,
    pub(super) begun: Instant,
    pub(super) progress: &'a BodyProgress,
}

impl TargetAttempt<'_> {
    /// Waits for the response head and forwards early hints meanwhile. Returns `None` on a timeout.
    pub(super) async fn wait_for_head(
        &mut self,
        lease: &mut Lease,
        deadlines: &Deadlines<'_>,
    ) -> Option<Result<Response<HeaderPresence>, ExchangeError>> {
        let exchange = deadlines.exchange;
        let mut timer = exchange.client.timer.take();
        let has_relay = matches!(self.path, TargetPath::Relay(_));
        let has_pings = has_relay && lease.is_http2();
        let mut is_relay_silent = false;
        let interval = if has_relay { PING_CHECK_INTERVAL } else { CHECK_INTERVAL };
        let mut check_at = deadlines.begun + interval;

        poll_fn(|cx| {
            let polled = lease.poll_head_with_hints(cx, &|hints| pass_hints(exchange, hints));
            if has_pings {
                is_relay_silent = self.discount_silence(lease, is_relay_silent);
            }
            if polled.is_ready() {
                return polled.map(Some);
            }

            // Give up if the node needs the memory of the buffered upload.
            if self.progress.poll_evicted(lease.is_http2(), cx).is_ready() {
                return Poll::Ready(Some(Err(ExchangeError::Reset)));
            }

            // Attribute the wait to the target, unless the relay is silent.
            if !is_relay_silent {
                self.expect_response(lease.is_http2(), cx);
            }

            // Sleep until the deadline or the next check of the connection.
            loop {
                let end = deadlines.next().min(check_at);
                ready!(timer.poll(end, cx));
                self.worker.lag.note(end, Instant::now());

                // Compute the deadline again, because the client's upload may have extended it.
                if deadlines.next() <= end {
                    return Poll::Ready(None);
                }
                if end < check_at {
                    continue;
                }

                check_at = Instant::now() + interval;
                if self.leaves_silent_connection(lease, exchange) {
                    return Poll::Ready(Some(Err(ExchangeError::Ended)));
                }
            }
        })
        .await
    }

    /// Whether the connection was closed for being silent, or the request abandons it because an
    /// alternative works.
    fn leaves_silent_connection(&self, lease: &mut Lease, exchange: &Exchange) -> bool {
        let Some(watch) = lease.watch() else { return false };
        if watch.is_ended() {
            return true;
        }

        let TargetPath::Relay(relay) = &self.path else { return false };
        let is_hopeless =
            watch.silence().is_some_and(|it| it.is_hopeless(relay.has_failed_probe()));
        if self.is_repeatable {
            return is_hopeless && (exchange.is_safe() || lease.recall());
        }

        // The request cannot be retried here. If the relay has not confirmed it, fail it now, so
        // that its client can send it again.
        let Some(stream) = lease.http2() else { return false };
        let is_given_up = is_hopeless && stream.is_silent() && stream.misses_ping();
        stream.set_given_up(is_given_up);
        is_given_up && stream.recall()
    }

    /// Stops attributing the wait to the target if a connection to the relay has to be opened
    /// first.
    #[inline]
    pub(super) fn discount_connecting(&mut self, exchange: &Exchange) {
        if let TargetPath::Relay(relay) = &self.path
            && (self.carries_tunnel(exchange) || !self.worker.pool.has_shared(&relay.endpoint))
        {
            self.wait_for_node();
        }
    }

    /// Whether the target was given less time than `limit`, because earlier sends or this thread's
    /// lag used up the rest.
    pub(super) fn had_less_than(
        &mut self,
        limit: Duration,
        since: Instant,
        exchange: &Exchange,
    ) -> bool {
        let timeouts = &self.route.payload.policy.timeouts;
        let of_request =
            if grpc::is_call(&exchange.parts) { timeouts.grpc } else { timeouts.request };
        let limit = limit.min(of_request);
        self.excuse_own_delay(since, limit) || since.elapsed() < limit
    }

    /// Returns whether this thread's own lag explains a timeout. If so, the wait is excluded from
    /// the target's latency.
    pub(super) fn excuse_own_delay(&mut self, since: Instant, limit: Duration) -> bool {
        let worker = self.worker;
        let is_own_delay = worker.lag.explains(since, limit);
        if is_own_delay {
            self.sent(worker.clock.now());
            self.wait_for_node();
        }
        is_own_delay
    }

    /// Stops attributing the wait to the target while the relay misses its pings. Returns whether
    /// it does.
    fn discount_silence(&mut self, lease: &mut Lease, was_silent: bool) -> bool {
        let is_silent = lease.http2().is_some_and(|stream| stream.misses_ping());
        if is_silent {
            self.wait_for_node();
        } else if was_silent {
            // Backdate the send by the usual latency. A response that arrives right after the
            // silence is then recorded as neither slow nor instant.
            let target = self.target();
            let usual_ms = target.cell.net_ms()
                + target.endpoint.learned.behind_relay.milliseconds().unwrap_or(0.0);
            let usual = Duration::try_from_secs_f64(usual_ms / 1e3).unwrap_or_default();
            self.sent(self.worker.clock.now() - usual);
        }
        is_silent
    }
}

impl Deadlines<'_> {
    fn next(&self) -> Instant {
        let Deadlines { per_try, idle, exchange, begun, progress } = *self;
        let moved = begun.max(progress.moved());
        if progress.is_complete() {
            exchange.head_deadline(progress.moved()).min(moved + per_try)
        } else if progress.waits_for_client() {
            // Only check again later, because the body enforces its own timeout on a stalled
            // client.
            let next_look = Instant::now() + per_try;
            exchange.deadline.map_or(next_look, |total| total.min(next_look))
        } else {
            exchange.head_deadline(moved).min(moved + per_try.min(idle))
        }
    }
}

/// Awaits `opening`, but fails if the node evicts the request to free the memory of its buffered
/// upload.
pub(super) async fn unless_evicted<T>(
    progress: &BodyProgress,
    opening: impl Future<Output = Result<T, RequestFailure>>,
) -> Result<T, RequestFailure> {
    progress.may_pile_up.set(true);
    tokio::select! {
        biased;
        opened = opening => opened,
        () = poll_fn(|cx| progress.poll_evicted(false, cx)) => Err(RequestFailure::Overloaded),
    }
}

/// Passes on the early hints that a target sends ahead of its response (RFC 8297).
fn pass_hints(exchange: &Exchange, mut fields: HeaderMap) {
    let Some(interim) = &exchange.interim else { return };
    let presence = HeaderPresence::of(&fields);
    let named = headers::named_by_connection(&fields, presence);
    headers::for_client(&mut fields, presence, &named, Framing::NONE);
    // Some servers send all fields early that they have set for the final response.
    if let Some(replay) = exchange.replay_headers() {
        fields.remove(&replay.response);
    }
    interim.send(StatusCode::EARLY_HINTS, fields);
}
