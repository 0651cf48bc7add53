//! Performs one send: takes a path, gets a connection, writes the request and waits for the response
//! head.
//!
//! This file only puts the mechanisms in order, and lends each one the state that it may change.
//! Futures that few requests need are boxed, because a large future is costly to move.

use std::time::Duration;

use http::Response;
use tokio::time::Instant;
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_balancer::plan::{
    ConnectionReuse, FailureCause, NextSend, Plan, PlanScope, Purpose, RequestDelivery, SendFailure,
};

use crate::compare::TestQuestion;
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::connect::Connector;
use crate::forward::connect::large_head::{self, LargeHead};
use crate::forward::connect::late_connection::{self, LateConnection, WaitEnd};
use crate::forward::context::SendContext;
use crate::forward::failed_send::{FailedSend, SendResult};
use crate::forward::hello::{self, Hello};
use crate::forward::paths::by_parent::{self, ParentSend};
use crate::forward::paths::by_relay::{self, RelaySend};
use crate::forward::paths::path_watch::{PathComparison, PathWatch};
use crate::forward::request_writer::RequestWriter;
use crate::forward::sender::Sender;
use crate::forward::waiting::Deadlines;
use crate::transport::bodies::body::RequestBody;
use crate::transport::bodies::read_ahead;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::outbox;
use crate::upstream::head_size::HeadSize;
use crate::upstream::pool::Lease;
use crate::upstream::sharing::{Reservation, Usage};

impl Sender<'_> {
    /// Sends the request once. Returns `Ok` only for a response that should go to the client.
    pub(in crate::forward) async fn send(&mut self, next: NextSend, plan: &Plan<'_>) -> SendResult {
        match next.purpose {
            Purpose::First | Purpose::SamePath => {}
            Purpose::NextPath => self.leave_path(),
            Purpose::NextAttempt => self.begin_next_attempt(next.target, plan),
        }

        let connection = next.connection;
        let mut result = match next.path {
            Some(ForwardingPath::Direct) if self.has_fallback() => {
                Box::pin(self.send_beside_fallback(connection, plan)).await
            }
            Some(ForwardingPath::Direct) => self.transmit(connection, plan).await,
            Some(parent @ ForwardingPath::Parent(_)) => {
                Box::pin(self.send_to_parent(parent, connection, plan)).await
            }
            Some(relay) => Box::pin(self.send_to_relay(relay, connection, plan)).await,
            None => Err(SendFailure::no_path()),
        };

        if let Ok(response) = &mut result
            && let Some(failure) = self.review(response, plan)
        {
            self.hold(result?);
            return Err(failure);
        }
        result
    }

    #[inline]
    fn has_fallback(&self) -> bool {
        self.attempt.target().endpoint.fallback.is_some() && self.scope != PlanScope::Target
    }

    /// Sends the request directly to a target with `via: fallback`.
    async fn send_beside_fallback(
        &mut self,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let watch = PathWatch::begin(&self.attempt, None);
        let mut comparison = PathComparison::new(self.exchange, &self.attempt);
        let result = match self.transmit_beside(&mut comparison, connection, plan).await {
            Err(failure) if failure.cause == FailureCause::ResponseTimeout => {
                Err(Box::pin(self.blame_broken_path(failure, &mut comparison)).await)
            }
            result => result,
        };
        watch.end(&result);
        result
    }

    async fn send_to_relay(
        &mut self,
        path: ForwardingPath,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let Some(relay) = by_relay::find(self.context(), self.attempt.index, path) else {
            let error = RequestFailure::NoRelay;
            return Err(self.fail(FailedSend::new(
                FailureCause::RelayRefused,
                RequestDelivery::Unsent,
                error,
            )));
        };
        let is_repeatable = self.body.is_repeatable(plan.retries());
        let send = RelaySend::begin(relay, is_repeatable, self.exchange, &mut self.attempt);

        // Send the request. Treat a connect timeout that the relay reports like a local one.
        let watch = PathWatch::begin(&self.attempt, Some(send.relay()));
        let mut comparison = PathComparison::new(self.exchange, &self.attempt);
        let result =
            self.transmit_beside(&mut comparison, connection, plan).await.map(|response| {
                let read = by_relay::read_response(response, &self.attempt, &mut self.body, plan);
                read.map_err(|reported| self.fail(reported))
            });
        let result = match result {
            Ok(Err(reported)) if reported.cause == FailureCause::ConnectTimeout => {
                Err(Box::pin(self.outwait_report(reported, &mut comparison, send.begun(), plan))
                    .await)
            }
            // The relay has the same timeouts, and may report one just before it expires here.
            Ok(Err(failure)) | Err(failure) if failure.cause == FailureCause::ResponseTimeout => {
                Err(Box::pin(self.blame_broken_path(failure, &mut comparison)).await)
            }
            Ok(result) => result,
            Err(failure) => Err(failure),
        };

        watch.end(&result);
        result
    }

    async fn send_to_parent(
        &mut self,
        path: ForwardingPath,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let Some(parent) = by_parent::find(self.exchange, path) else {
            return Err(self.fail(by_parent::failure(FailureCause::RelayRefused)));
        };
        let is_repeatable = self.body.is_repeatable(plan.retries());
        let send = ParentSend::begin(parent, is_repeatable, self.exchange, &mut self.attempt);

        // Send the request, and stop waiting if the parent fails meanwhile.
        let begun = Instant::now();
        let available = self.context().time_for_send();
        let result = tokio::select! {
            biased;
            result = self.transmit(connection, plan) => result,
            cause = send.until_parent_fails(available) => {
                self.wait_times.add(begun.elapsed());
                Err(self.fail(by_parent::failure(cause)))
            }
        };

        match result {
            Ok(response) => {
                let read =
                    send.read_response(response, &mut self.attempt, &mut self.cut_off_parent);
                read.map_err(|failed| self.fail(failed))
            }
            Err(failure) if by_parent::is_unusable_after(&failure) => {
                Err(self.fail(by_parent::failure(FailureCause::ParentUnusable)))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Sends the request, and compares its path with the target's other paths shortly before the
    /// timeout.
    async fn transmit_beside(
        &mut self,
        comparison: &mut PathComparison<'_>,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let available = self.context().time_for_send();
        tokio::select! {
            biased;
            result = self.transmit(connection, plan) => result,
            never = comparison.run_before_timeout(available) => never,
        }
    }

    /// Blames a timeout on its path if another path reaches the target. The retry could otherwise go to
    /// a standby.
    async fn blame_broken_path(
        &mut self,
        failure: SendFailure,
        comparison: &mut PathComparison<'_>,
    ) -> SendFailure {
        let context = SendContext::new(self.exchange, self.scope, &self.attempt);
        let Some(path) = comparison.working_path(context, &mut self.wait_times).await else {
            return failure;
        };
        WaitEnd::OtherPath(path).explain(failure, &mut self.attempt, &mut self.proven_path)
    }

    /// Handles a connect timeout that a relay has reported for the send that was `begun` at that
    /// moment. As with a local timeout, the request waits until tests show which path or target works.
    async fn outwait_report(
        &mut self,
        failure: SendFailure,
        comparison: &mut PathComparison<'_>,
        begun: Instant,
        plan: &Plan<'_>,
    ) -> SendFailure {
        let reported = Instant::now();
        self.overflow.begin_waiting(begun);
        if !failure.is_intact() || !self.attempt.route.payload.policy.has_default_connect {
            return failure;
        }
        if !late_connection::may_outwait_report(self.context(), reported) {
            return self.blame_broken_path(failure, comparison).await;
        }

        let late = LateConnection::new(self.context(), self, plan, begun);
        let end = tokio::select! {
            end = late.outwait(TestQuestion::Connects, reported) => end,
            end = self.overflow.until_other_target(self.context(), self, plan, begun) => end,
        };
        self.wait_times.add(reported.elapsed());
        end.explain(failure, &mut self.attempt, &mut self.proven_path)
    }

    /// Sends the request to the next hop of the attempt's path, and waits for the head of the response.
    #[inline]
    fn transmit(
        &mut self,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> impl Future<Output = SendResult> {
        let reservation = self.attempt.next_hop().learned.reserve_if_suspended();
        self.transmit_with(reservation, connection, plan)
    }

    /// Like `transmit`, but on an exclusive connection if there is a `reservation` for one.
    async fn transmit_with(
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
        let is_repeatable = self.body.is_repeatable(plan.retries());
        let connector = Connector::new(self.context());
        let mut lease;
        if let Some(kept) = connector.kept_connection(connection, usage, is_repeatable, begun) {
            lease = kept;
        } else {
            lease = Box::pin(self.open_connection(connection, usage, plan)).await?;
            begun = Instant::now();
        }
        Connector::new(self.context()).begin_using(&mut lease, reservation);

        if self.context().passes_bytes() {
            return Box::pin(self.pass_hello(lease, None, plan)).await;
        }

        // Take the body, and read ahead where that helps over HTTP/2.
        let mut body = self.body.take(progress);
        let (is_http2, version) = (lease.is_http2(), exchange.parts.version);
        if let Some(unread) = body.take_if(|it| is_http2 && read_ahead::is_useful(it, version)) {
            body = Box::pin(read_ahead::read(unread)).await;
        }
        let Some(body) = body else {
            return Err(self.fail(FailedSend::of_lost_body(&self.attempt)));
        };

        // Write the request, unless its head is too large for a shared connection.
        let mut large_head = match self.begin_exchange(&mut lease, body, plan) {
            Ok(large_head) => large_head,
            Err(size) => {
                drop(lease);
                return Box::pin(self.transmit_on_trial(*size, connection, plan)).await;
            }
        };

        // The wait for the outbox is not the target's latency.
        if !is_http2 && outbox::join() {
            let queued = std::mem::replace(&mut begun, lease.wait_for_outbox(is_repeatable).await);
            worker.lag.note(queued, begun);
        }
        let sent = worker.clock.at(begun.into_std());
        self.attempt.sent(sent);

        // Once this request is written to a connection that the target has closed, it is lost.
        if !is_repeatable && lease.has_just_closed() {
            return Err(self.broken_exchange(&ExchangeError::Ended, &mut lease, connection, plan));
        }

        // Wait for the response head.
        let idle = self.attempt.route.payload.policy.timeouts.idle;
        let per_try = self.attempt.per_try();
        let deadlines = Deadlines { per_try, idle, exchange, begun, progress };
        let result = match &mut large_head {
            None => self.attempt.wait_for_head(&mut lease, &deadlines).await,
            Some(head) => {
                Box::pin(head.wait_for_response(&mut self.attempt, &mut lease, &deadlines)).await
            }
        };
        let waited = begun.elapsed();
        self.wait_times.add(waited);

        if let Some((head, result)) = large_head.zip(result.as_ref()) {
            self.review_large_head(&head, result, &mut lease, plan)?;
        }

        match result {
            Some(Ok(head)) if exchange.upgrade.is_bytes() && head.status().is_informational() => {
                Box::pin(self.pass_hello(lease, Some(head), plan)).await
            }
            Some(Ok(head)) => {
                Connector::new(self.context()).note_response(&head, &mut lease, waited);
                Ok(TargetResponse { head, lease, at: sent + waited })
            }
            Some(Err(broken)) => Err(self.broken_exchange(&broken, &mut lease, connection, plan)),
            None => Err(self.time_out(&mut lease, plan)),
        }
    }

    /// Opens a connection to the next hop, unless another thread has an idle one. If the rule has the
    /// default `timeouts.connect`, the wait may exceed it, until tests find a connection, path or
    /// target that works.
    async fn open_connection(
        &mut self,
        connection: ConnectionReuse,
        usage: Usage,
        plan: &Plan<'_>,
    ) -> Result<Lease, SendFailure> {
        let is_repeatable = self.body.is_repeatable(plan.retries());
        let connector = Connector::new(self.context());
        if let Some(lease) =
            connector.other_threads_connection(connection, usage, is_repeatable).await
        {
            return Ok(lease);
        }

        let limit = self.attempt.route.payload.policy.timeouts.connect.min(self.attempt.longest);
        let begun = Instant::now();
        let until = self.context().head_deadline().min(begun + limit);

        if self.attempt.is_last_hop() {
            self.overflow.begin_waiting(begun);
        }

        // Connect, until the wait is no longer worthwhile.
        let connector = Connector::new(SendContext::new(self.exchange, self.scope, &self.attempt));
        let opened = tokio::select! {
            biased;
            opened = connector.dial(usage) => Ok(opened),
            end = connector.until_given_up(&self.overflow, self, plan, begun, until) => Err(end),
        };
        let ended = Instant::now();
        self.wait_times.add(ended - begun);
        self.exchange.recorder.waited_for_connection(ended - begun);

        match opened {
            Ok(Ok((mut lease, round_trip))) => {
                if self.attempt.is_last_hop() {
                    self.overflow.stop_waiting();
                }
                connector.note_opened(&mut lease, round_trip, begun, ended);
                Ok(lease)
            }
            Ok(Err(error)) => Err(self.fail_to_connect(error, limit)),
            Err(end) => {
                let timeout = self.fail_to_connect(RequestFailure::ConnectTimeout, limit);
                Err(end.explain(timeout, &mut self.attempt, &mut self.proven_path))
            }
        }
    }

    /// Sends the hello over a new connection, and waits for the first bytes of the target. `of_relay` is the
    /// response with which a relay has opened the tunnel.
    async fn pass_hello(
        &mut self,
        mut lease: Lease,
        of_relay: Option<Response<HeaderPresence>>,
        plan: &Plan<'_>,
    ) -> SendResult {
        let exchange = self.exchange;
        let clock = exchange.worker.clock;
        let head = of_relay.unwrap_or_else(|| hello::switching_protocols(exchange));

        if let Some(hello) = Hello::of(exchange, &self.attempt, self, plan) {
            self.attempt.sent(clock.at(hello.begun().into_std()));
            let answer = hello.send(&mut lease, self.context(), self, plan).await;
            self.wait_times.add(hello.begun().elapsed());

            let reviewed =
                hello.review(answer, &lease, &mut self.attempt, &mut self.proven_path, plan);
            reviewed.map_err(|failed| self.fail(failed))?;
        }
        Ok(TargetResponse { head, lease, at: clock.now() })
    }

    #[inline]
    fn begin_exchange(
        &mut self,
        lease: &mut Lease,
        body: RequestBody,
        plan: &Plan<'_>,
    ) -> Result<Option<Box<LargeHead>>, Box<HeadSize>> {
        let context = SendContext::new(self.exchange, self.scope, &self.attempt);
        RequestWriter::new(context, &mut self.body).begin_exchange(lease, body, plan)
    }

    /// Sends the request on an exclusive connection, as soon as the next hop has room for another.
    async fn transmit_on_trial(
        &mut self,
        size: HeadSize,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let reserved =
            large_head::reserve_trial(size, self.exchange, &mut self.attempt, &mut self.wait_times)
                .await;
        let reservation = reserved.map_err(|failed| self.fail(failed))?;
        self.transmit_with(reservation, connection, plan).await
    }

    #[cold]
    fn review_large_head(
        &mut self,
        head: &LargeHead,
        result: &Result<Response<HeaderPresence>, ExchangeError>,
        lease: &mut Lease,
        plan: &Plan<'_>,
    ) -> Result<(), SendFailure> {
        let is_repeatable = self.body.is_repeatable(plan.retries());
        head.review(result, lease, &mut self.attempt, is_repeatable)
            .map_err(|failed| self.fail(failed))
    }

    fn fail_to_connect(&mut self, error: RequestFailure, limit: Duration) -> SendFailure {
        let is_cut_short =
            self.attempt.had_less_than(limit, self.wait_times.path_since(), self.exchange);
        let failed = FailedSend::of_connection(&self.attempt.path, error, RequestDelivery::Unsent);
        SendFailure { is_cut_short, ..self.fail(failed) }
    }

    fn broken_exchange(
        &mut self,
        broken: &ExchangeError,
        lease: &mut Lease,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendFailure {
        let failed = FailedSend::of_broken_exchange(
            broken,
            lease,
            connection,
            &mut self.attempt,
            &mut self.body,
            plan,
        );
        self.fail(failed)
    }

    fn time_out(&mut self, lease: &mut Lease, plan: &Plan<'_>) -> SendFailure {
        let since = self.wait_times.path_since();
        let failed = FailedSend::of_missing_response(
            lease,
            since,
            self.exchange,
            &mut self.attempt,
            &mut self.body,
            plan,
        );
        self.fail(failed)
    }

    /// Returns the failure for the plan, which states whether the body is still available.
    fn fail(&mut self, failed: FailedSend) -> SendFailure {
        self.last_error.record(failed, &self.body)
    }
}
