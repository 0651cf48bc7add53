//! Performs one send: writes the request to a connection and waits for the response head.

use std::time::Duration;

use http::Method;
use http::Response;
use http_body::Body;
use tokio::time::Instant;
use tradewind_routing::plan::{ConnectionReuse, FailureCause, Plan, RequestDelivery, SendFailure};

use crate::compare::connections;
use crate::exchange::expiry::{Expiry, MAX_EXPIRING_BODY};
use crate::exchange::{grpc, spliced};
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::connect::large_head::LargeHead;
use crate::forward::failed_send::error_of_exchange;
use crate::forward::sender::{SendResult, Sender};
use crate::forward::target_path::TargetPath;
use crate::forward::waiting::Deadlines;
use crate::transport::bodies::body::RequestBody;
use crate::transport::bodies::read_ahead;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::relay_headers;
use crate::upstream::connection_auth;
use crate::upstream::head_size::HeadSize;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::pool::Lease;
use crate::upstream::sharing::{Reservation, Usage};

impl Sender<'_> {
    /// Sends the request to the next hop of the attempt's path, and waits for the head of the response.
    #[inline]
    pub(super) fn transmit(
        &mut self,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> impl Future<Output = SendResult> {
        let reservation = self.next_hop().learned.reserve_if_suspended();
        self.transmit_with(reservation, connection, plan)
    }

    /// Like `transmit`, but on an exclusive connection if there is a `reservation` for one. Futures
    /// that few requests need are boxed, because a large future is costly to move.
    pub(super) async fn transmit_with(
        &mut self,
        reservation: Option<Reservation>,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let exchange = self.exchange;
        let TargetAttempt { worker, progress, .. } = self.attempt;

        // Get a pooled or a new connection.
        self.attempt.discount_connecting(exchange);
        let usage = reservation.as_ref().map_or(Usage::Shared, |it| it.usage);
        let mut begun = Instant::now();
        let mut lease = match self.kept_connection(connection, usage, plan, begun) {
            Some(kept) => kept,
            None => {
                let opened = Box::pin(self.open_connection(usage, plan)).await?;
                begun = Instant::now();
                opened
            }
        };
        self.begin_using(&mut lease, reservation);

        if self.passes_bytes() {
            return Box::pin(self.pass_hello(lease, None, plan)).await;
        }

        // Take the body, and read ahead where that helps over HTTP/2.
        let mut body = self.body.take(progress);
        if lease.is_http2()
            && let Some(unread) =
                body.take_if(|it| read_ahead::is_useful(it, exchange.parts.version))
        {
            body = Box::pin(read_ahead::read(unread)).await;
        }
        let Some(body) = body else {
            let error = error_of_exchange(&ExchangeError::Ended, progress);
            return Err(self.connection_failure(error, RequestDelivery::Unsent));
        };

        // Write the request, unless its head is too large for a shared connection.
        let mut large_head = match self.begin_exchange(&mut lease, body, plan) {
            Ok(large_head) => large_head,
            Err(size) => {
                drop(lease);
                return Box::pin(self.transmit_on_trial(*size, connection, plan)).await;
            }
        };
        // Restart the clock after waiting for the write batch, because that wait is not the
        // target's latency.
        if !lease.is_http2() && worker.write_batch.join().await {
            let queued = std::mem::replace(&mut begun, Instant::now());
            worker.lag.note(queued, begun);
        }
        let sent = worker.clock.at(begun.into_std());
        self.attempt.sent(sent);

        // Wait for the response head.
        let idle = self.attempt.route.payload.policy.timeouts.idle;
        let per_try = self.attempt.per_try();
        let deadlines = Deadlines { per_try, idle, exchange, begun, progress };
        let result = match &mut large_head {
            None => self.attempt.wait_for_head(&mut lease, &deadlines).await,
            Some(head) => Box::pin(self.wait_with_large_head(head, &mut lease, &deadlines)).await,
        };
        let waited = begun.elapsed();
        self.waited += waited;

        if let Some((head, result)) = large_head.zip(result.as_ref()) {
            self.review_large_head(*head, result, &mut lease, plan)?;
        }

        match result {
            Some(Ok(head)) if exchange.upgrade.is_bytes() && head.status().is_informational() => {
                Box::pin(self.pass_hello(lease, Some(head), plan)).await
            }
            Some(Ok(head)) => {
                self.note_response(&head, &mut lease, waited);
                Ok(TargetResponse { head, lease, at: sent + waited })
            }
            Some(Err(broken)) => Err(self.broken_exchange(&broken, &mut lease, connection, plan)),
            None => Err(self.time_out(&mut lease, per_try, plan)),
        }
    }

    /// Records on its connection that a response head has arrived.
    #[inline]
    fn note_response(
        &mut self,
        head: &Response<HeaderPresence>,
        lease: &mut Lease,
        waited: Duration,
    ) {
        lease.responded(waited);
        if head.body().www_authenticate && connection_auth::is_offered(head.headers()) {
            self.keep_for_client(lease);
        }
    }

    /// Whether the target was given less time than `limit`, because earlier sends or this thread's
    /// lag used up the rest.
    pub(super) fn had_less_than(&mut self, limit: Duration, since: Instant) -> bool {
        let timeouts = &self.attempt.route.payload.policy.timeouts;
        let of_request =
            if grpc::is_call(&self.exchange.parts) { timeouts.grpc } else { timeouts.request };
        let limit = limit.min(of_request);
        self.excuse_own_delay(since, limit) || since.elapsed() < limit
    }

    /// Returns whether this thread's own lag explains a timeout. If so, the wait is excluded from
    /// the target's latency.
    pub(super) fn excuse_own_delay(&mut self, since: Instant, limit: Duration) -> bool {
        let worker = self.attempt.worker;
        let is_own_delay = worker.lag.explains(since, limit);
        if is_own_delay {
            self.attempt.sent(worker.clock.now());
            self.attempt.wait_for_node();
        }
        is_own_delay
    }

    /// Records which request uses the connection, and reserves it if it must not be shared.
    #[inline]
    fn begin_using(&self, lease: &mut Lease, reservation: Option<Reservation>) {
        if let Some(watch) = lease.watch() {
            let TargetAttempt { route, index, path, .. } = &self.attempt;
            connections::record_use(watch, self.exchange, route, *index, path.node());
        }

        if let Some(reservation) = reservation
            && let Some(stream) = lease.http2()
        {
            stream.reserve(reservation);
        }
    }

    /// Starts to send the request. Fails with the size of its head, and sends nothing, if that head
    /// needs an exclusive connection. The results are boxed because large heads are rare.
    fn begin_exchange(
        &mut self,
        lease: &mut Lease,
        body: RequestBody,
        plan: &Plan<'_>,
    ) -> Result<Option<Box<LargeHead>>, Box<HeadSize>> {
        let Some(stream) = lease.http2() else {
            self.begin_http1(lease, body);
            return Ok(None);
        };

        let (mut request, size) = self.attempt.http2_request(self.exchange, body);
        let mut large_head = None;
        if let Some(size) = size {
            large_head = self.admit_large_head(size, stream).map(Box::new);
            if large_head.is_none() {
                self.body.put_back(request.into_body());
                return Err(Box::new(size));
            }
        }

        if matches!(self.attempt.path, TargetPath::Relay(_)) && !self.exchange.is_safe() {
            let expiry = self.expiry(stream.connection.age(), request.body());
            request.headers_mut().extend(expiry.value().map(|it| (relay_headers::EXPIRY, it)));
        }

        stream.set_repeatable(
            plan.retries().may_repeat() && (self.body.has_copy() || self.body.is_call),
        );
        stream.send(request, Some(&self.attempt.worker.shedding.buffers));
        Ok(large_head)
    }

    fn begin_http1(&self, lease: &mut Lease, body: RequestBody) {
        let exchange = self.exchange;

        // Choose the body's framing and write the head.
        let mut framing = BodyFraming::of(&body, &exchange.parts.headers, exchange.presence);
        let method = &exchange.parts.method;
        let has_content = matches!(*method, Method::POST | Method::PUT | Method::PATCH);
        if framing == BodyFraming::Nothing && has_content {
            // Add `Content-Length: 0`, which these methods should state (RFC 9110, section 8.6). An
            // HTTP/2 client may have simply ended its stream without it.
            framing = BodyFraming::Length(0);
        }

        let to_head = *method == Method::HEAD;
        let upload = spliced::upload(exchange, &body);
        let head = |out: &mut Vec<u8>| {
            self.attempt.write_head(exchange, out);
            // Ask the target to close first, so that TIME_WAIT uses up no ports of this node.
            if self.needs_own_connection() && !exchange.upgrade.is_tunnel() {
                out.extend_from_slice(b"connection: close\r\n");
            }
        };
        lease.begin_http1(head, to_head, framing, body);
        if let Some(upload) = upload {
            lease.splice_request(upload);
        }
    }

    /// Computes when a relay must drop this write request as too late. `sent` is the connection's
    /// current age.
    fn expiry(&self, sent: Duration, body: &RequestBody) -> Expiry {
        let deadline = self.exchange.head_deadline(self.attempt.progress.moved());
        let lifetime =
            deadline.saturating_duration_since(Instant::now()).min(self.attempt.per_try());
        let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= MAX_EXPIRING_BODY);
        Expiry { sent, lifetime, includes_body: is_small && self.body.has_copy() }
    }

    /// Determines how far a request that has timed out may have got. If a request with an unsafe
    /// method may be retried, this tries to stop its delivery, so that it cannot arrive after its
    /// retry.
    fn delivery_at_timeout(&self, lease: &Lease, plan: &Plan<'_>) -> RequestDelivery {
        // A relay itself drops a request that arrives after its `Expiry`.
        let needs_recall = !matches!(self.attempt.path, TargetPath::Relay(_))
            && !self.exchange.is_safe()
            && !self.timing().left.is_zero()
            && plan.retries().may_repeat();

        if needs_recall && !lease.recall() {
            RequestDelivery::InTransit
        } else {
            RequestDelivery::PossiblyDelivered
        }
    }

    /// Records that no response has arrived in time, and builds the failure.
    fn time_out(&mut self, lease: &mut Lease, per_try: Duration, plan: &Plan<'_>) -> SendFailure {
        let progress = self.attempt.progress;
        let is_cut_short = self.had_less_than(per_try, self.path_since.max(progress.moved()));
        self.body.take_back_if_call(lease, plan.retries());

        lease.record_timeout(is_cut_short);

        // Blame the client if it is still sending. The target's timeouts are paused then, so only
        // the overall deadline can have expired.
        if progress.waits_for_client() && !progress.is_complete() {
            return self.failure(
                FailureCause::BadUpload,
                RequestDelivery::PossiblyDelivered,
                RequestFailure::SlowRequest,
            );
        }

        let failure = self.timeout_failure(lease, RequestDelivery::PossiblyDelivered);
        SendFailure { is_cut_short, delivery: self.delivery_at_timeout(lease, plan), ..failure }
    }
}
