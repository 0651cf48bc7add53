//! Sends a request to one target and waits for the head of the response.
//!
//! The request goes to the same target again only where that has not processed it. Everything else is
//! another attempt, which `next_attempt` decides on.

use std::time::Duration;

use http::{Method, Version};
use tokio::time::{Instant, timeout_at};
use tradewind_model::rule::{Scheme, Timeouts};

use crate::exchange::{Exchange, grpc, spliced, url};
use crate::forward::attempt::{FailedAttempt, TargetAttempt, TargetResponse};
use crate::forward::retry::Retries;
use crate::forward::target_path::TargetPath;
use crate::forward::waiting::{Deadlines, unless_evicted};
use crate::transport::body::{Progress, RequestBody};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::Failure;
use crate::transport::read_ahead;
use crate::upstream::connection_auth;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::http2::connection::Exchange as Stream;
use crate::upstream::pool::{Endpoint, Lease};

/// How the request was sent to the same target again so far.
struct Resent {
    /// Over a new connection: the kept one was closed.
    fresh: bool,
    /// How often the target refused it.
    refusals: u32,
}

impl TargetAttempt<'_> {
    /// Sends the request and waits for the head of the response. Adds the time spent waiting for
    /// the target to `waited`.
    pub(crate) async fn send(
        &mut self,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        mut body: RequestBody,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        let progress = self.progress;
        let Timeouts { connect, per_try, idle, .. } = self.route.payload.policy.timeouts;
        let (connect, per_try) = (connect.min(self.longest), per_try.min(self.longest));
        // The first attempt has all the time that there is.
        let since = if waited.is_zero() { exchange.begun() } else { Instant::now() };
        let mut resent = Resent { fresh: retries.needs_new_connection, refusals: 0 };
        loop {
            self.discount_connecting(exchange);
            let (mut lease, mut begun) =
                match self.connect(exchange, resent.fresh, retries, waited).await {
                    Ok(connected) => connected,
                    Err(failure) => {
                        self.cut_short = retries.faster_replica.is_none()
                            && self.had_less_than(connect, since, exchange);
                        return Err(FailedAttempt::new(failure, Some(body)));
                    }
                };
            if self.passes_bytes(exchange) {
                // Boxed, as most exchanges are requests.
                return Box::pin(self.pass_hello(lease, None, exchange, retries, waited)).await;
            }
            if lease.is_http2() && read_ahead::is_useful(&body, exchange.parts.version) {
                // Boxed, as most requests have no body.
                let read = Box::pin(read_ahead::read(body)).await;
                let failed = || FailedAttempt::new(classify(&ExchangeError::Ended, progress), None);
                body = read.ok_or_else(failed)?;
            }
            self.begin_exchange(&mut lease, exchange, body);
            // The wait for other requests does not count as latency of the target.
            if !lease.is_http2() && self.worker.write_batch.join().await {
                let queued = std::mem::replace(&mut begun, Instant::now());
                self.worker.lag.note(queued, begun);
            }
            let sent = self.worker.clock.at(begun.into_std());
            self.sent(sent);
            let deadlines = Deadlines { per_try, idle, exchange, begun, progress };
            let result = self.wait_for_head(&mut lease, &deadlines).await;
            let ended = Instant::now();
            *waited += ended - begun;
            match result {
                Some(Ok(head))
                    if exchange.upgrade.is_bytes() && head.status().is_informational() =>
                {
                    return Box::pin(self.pass_hello(lease, Some(head), exchange, retries, waited))
                        .await;
                }
                Some(Ok(head)) => {
                    lease.responded(ended - begun);
                    if head.body().www_authenticate && connection_auth::is_offered(head.headers()) {
                        self.keep_for_client(&mut lease, exchange);
                    }
                    if retries.is_call && retries.names_response(&head) {
                        retries.take_body(&mut lease);
                    }
                    let at = self.worker.clock.at(ended.into_std());
                    return Ok(TargetResponse { head, lease, at });
                }
                Some(Err(broken)) => {
                    body = self.after_break(&mut resent, &broken, &mut lease, retries)?;
                }
                None => {
                    self.cut_short =
                        self.had_less_than(per_try, since.max(progress.moved()), exchange);
                    retries.take_body(&mut lease);
                    return Err(self.time_out(&mut lease, exchange));
                }
            }
        }
    }

    /// Whether this node connects a client that is passed through to the target itself.
    fn passes_bytes(&self, exchange: &Exchange) -> bool {
        exchange.upgrade.is_bytes() && matches!(self.path, TargetPath::Direct | TargetPath::Relayed)
    }

    /// Keeps a connection for the client that may be authenticated on it. All clients of another node share a
    /// connection of HTTP/2 to this one: then nobody uses it again.
    fn keep_for_client(&self, lease: &mut Lease, exchange: &Exchange) {
        if matches!(self.path, TargetPath::Relayed) && exchange.parts.version == Version::HTTP_2 {
            lease.spoil();
        } else {
            lease.belongs_to(exchange.client.bound_connections());
        }
    }

    /// Whether the target had less time than this limit of its rule, because the request or this thread has
    /// used up the rest.
    fn had_less_than(&mut self, limit: Duration, since: Instant, exchange: &Exchange) -> bool {
        let limit = limit.min(self.allowed(exchange));
        self.excuse_own_delay(since, limit) || since.elapsed() < limit
    }

    /// Whether this thread's delay explains a timeout. If so, it is taken off the target's time.
    pub(super) fn excuse_own_delay(&mut self, since: Instant, limit: Duration) -> bool {
        let is_own_delay = self.worker.lag.explains(since, limit);
        if is_own_delay {
            self.sent(self.worker.clock.now());
            self.wait_for_node();
        }
        is_own_delay
    }

    /// How long the rule lets such a request wait for a response, whatever its caller asks for.
    fn allowed(&self, exchange: &Exchange) -> Duration {
        let timeouts = &self.route.payload.policy.timeouts;
        if grpc::is_call(&exchange.parts) { timeouts.grpc } else { timeouts.request }
    }

    /// There was no response in time.
    fn time_out(&mut self, lease: &mut Lease, exchange: &Exchange) -> FailedAttempt {
        // While the client still sends, only the time of the whole request can be over.
        let clients = self.progress.waits_for_client() && !self.progress.is_complete();
        // At the deadline of a gRPC call, its caller has given up by itself.
        let has_left = self.cut_short && grpc::is_call(&exchange.parts);
        lease.record_timeout(self.cut_short, !has_left && !exchange.parts.method.is_safe());
        let failure = if clients { Failure::SlowRequest } else { self.timeout_failure(lease) };
        FailedAttempt::new(failure, None)
    }

    /// A connection to the target, and when it was there.
    async fn connect(
        &self,
        exchange: &Exchange,
        fresh: bool,
        retries: &mut Retries<'_>,
        waited: &mut Duration,
    ) -> Result<(Lease, Instant), Failure> {
        let upstream = self.upstream();
        let pool = &self.worker.pool;
        let to = match &self.path {
            TargetPath::Relay(relay) | TargetPath::Parent(relay) => &relay.endpoint,
            TargetPath::Direct | TargetPath::Relayed => &upstream.known.endpoint,
        };
        let special = self.special_endpoint(to, exchange);
        let to = special.as_deref().unwrap_or(to);
        let tunnel = self.carries_tunnel(exchange);
        let begun = Instant::now();
        if let Some(own) = exchange.client.known_bound_connections()
            && !fresh
            && let Some(lease) = pool.own(to, own, begun.into_std())
        {
            return Ok((lease, begun));
        }
        let authenticates =
            exchange.presence.authorization && connection_auth::is_used(&exchange.parts.headers);
        let apart = tunnel || authenticates;
        if !fresh
            && let Some(mut lease) = pool.kept(to, apart, retries.may_repeat(), begun.into_std())
        {
            if authenticates {
                self.keep_for_client(&mut lease, exchange);
            }
            return Ok((lease, begun));
        }
        let connect = self.route.payload.policy.timeouts.connect.min(self.longest);
        // The time for the response does not run while the client still sends.
        let received = exchange.begun().max(self.progress.moved());
        let until = (begun + connect).min(received + exchange.head_timeout);
        let until = exchange.deadline.map_or(until, |end| end.min(until));
        // Boxed: most requests find a kept connection, and a large future is costly to move.
        let opened = if authenticates {
            timeout_at(until, Box::pin(pool.open_for_connection_auth(to, tunnel))).await
        } else if upstream.has_siblings
            && matches!(self.path, TargetPath::Direct | TargetPath::Relayed)
        {
            let opening = Box::pin(unless_evicted(self.progress, pool.open(to, tunnel)));
            timeout_at(until, Box::pin(self.race_replicas(opening, exchange, retries, until))).await
        } else {
            timeout_at(until, Box::pin(unless_evicted(self.progress, pool.open(to, tunnel)))).await
        };
        let ended = Instant::now();
        *waited += ended - begun;
        self.worker.lag.note(until.max(begun), ended);
        let (mut lease, rtt) = opened.map_err(|_| Failure::ConnectTimeout)??;
        if authenticates {
            self.keep_for_client(&mut lease, exchange);
        }
        // The distance to a parent says nothing about the distance to the target.
        if let Some(rtt) = rtt
            && !matches!(self.path, TargetPath::Parent(_))
        {
            upstream.known.cell.observe_connect(rtt, self.worker.clock.at(ended.into_std()));
        }
        Ok((lease, ended))
    }

    /// The endpoint for this request, if that needs one of its own.
    #[inline]
    pub(super) fn special_endpoint(
        &self,
        to: &Endpoint,
        exchange: &Exchange,
    ) -> Option<Box<Endpoint>> {
        match to.address.scheme {
            _ if self.passes_bytes(exchange) => Some(to.for_bytes()),
            Scheme::Https => for_request(to, exchange),
            Scheme::Http | Scheme::H2c => None,
        }
    }

    /// Begins to send the request over this connection.
    fn begin_exchange(&self, lease: &mut Lease, exchange: &Exchange, body: RequestBody) {
        if lease.is_http2() {
            lease.begin_http2(self.http2_request(exchange, body));
            return;
        }
        let mut framing = BodyFraming::of(&body, &exchange.parts.headers, exchange.presence);
        let method = &exchange.parts.method;
        let has_content = matches!(*method, Method::POST | Method::PUT | Method::PATCH);
        if framing == BodyFraming::Nothing && has_content {
            // RFC 9110, section 8.6; over HTTP/2 the end of the head says as much.
            framing = BodyFraming::Length(0);
        }
        let to_head = *method == Method::HEAD;
        let upload = spliced::upload(exchange, &body);
        lease.begin_http1(|out| self.write_head(exchange, out), to_head, framing, body);
        if let Some(upload) = upload {
            lease.splice_request(upload);
        }
    }

    /// The body to send again after an exchange broke, where that is no new attempt.
    fn after_break(
        &mut self,
        resent: &mut Resent,
        broken: &ExchangeError,
        lease: &mut Lease,
        retries: &mut Retries<'_>,
    ) -> Result<RequestBody, FailedAttempt> {
        let progress = self.progress;
        let refused = progress.failure().is_none()
            && lease.http2().is_some_and(|stream| stream.is_refused(broken));
        let mut body = lease.take_unsent();
        if body.is_none() && refused {
            let sent = lease.http2().and_then(Stream::take_body);
            body = sent.or_else(|| retries.body_again(progress));
        }
        if broken.ends_connection() {
            lease.spoil();
        }
        let failure = classify(broken, progress);
        if refused {
            // A target that closes a connection in order refuses the requests that were on their
            // way. That costs it nothing, so neither attempts nor budget of the rule are used.
            let failure = if body.is_some() { failure } else { Failure::Refused };
            resent.refusals += 1;
            return match body {
                Some(body) if resent.refusals <= MAX_REFUSALS => Ok(body),
                body => Err(FailedAttempt { refused, ..FailedAttempt::new(failure, body) }),
            };
        }
        retries.take_body(lease);
        // Neither a response nor the reset of one stream means that the connection was stale.
        let is_stale =
            lease.reused && !resent.fresh && (body.is_some() || broken.ends_connection());
        if is_stale {
            // One that has gone silent says nothing about how long the target keeps connections.
            if !lease.is_stuck() {
                lease.closed_while_idle();
            }
            resent.fresh = true;
            // If only the connection to another node was closed, the rule is not asked.
            let is_free = matches!(self.path, TargetPath::Relay(_) | TargetPath::Parent(_))
                && retries.may_repeat();
            if let Some(body) =
                body.take().or_else(|| is_free.then(|| retries.body_again(progress))?)
            {
                return Ok(body);
            }
            if retries.may_repeat() {
                self.excuse();
            }
        }
        Err(FailedAttempt { is_stale, ..FailedAttempt::new(failure, body) })
    }
}

/// The endpoint of an HTTPS target for this request, if that needs one of its own.
fn for_request(to: &Endpoint, exchange: &Exchange) -> Option<Box<Endpoint>> {
    let host = exchange.outgoing.host.as_ref().and_then(|host| host.to_str().ok());
    to.for_request(host.map(|host| url::split_port(host).0), grpc::is_call(&exchange.parts))
}

/// How often a target may refuse a request before that is a failure of its own. A connection that
/// closes costs one refusal, and the next connection may be as old as that one.
const MAX_REFUSALS: u32 = 3;

/// What went wrong between this proxy and a target, or between the client and this proxy.
fn classify(broken: &ExchangeError, progress: &Progress) -> Failure {
    if let Some(failure) = progress.failure() {
        failure
    } else if broken.is_requests() {
        Failure::BadRequest("the request body broke off")
    } else if matches!(broken, ExchangeError::HeadTooLarge) {
        Failure::HeadTooLarge
    } else if broken.is_malformed() {
        Failure::BadResponse
    } else {
        Failure::ConnectionEnded
    }
}
