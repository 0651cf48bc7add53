//! Finds or opens the connection to the next hop: the target, a relay or a parent.

pub(super) mod large_head;
pub(super) mod late_connection;
mod late_replica;
pub(super) mod overflow;
mod spare;

use std::rc::Rc;
use std::time::Duration;

use http::{Response, Version};
use tokio::time::{Instant, sleep, sleep_until};
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_balancer::plan::{ConnectionReuse, Environment, Plan};
use tradewind_model::rule::Scheme;

use self::late_connection::{LateConnection, WaitEnd, may_outwait};
use self::late_replica::ReplicaRace;
use self::overflow::Overflow;
use crate::compare::{TestQuestion, connections};
use crate::exchange::{grpc, url};
use crate::forward::attempt::TargetAttempt;
use crate::forward::context::SendContext;
use crate::forward::target_path::TargetPath;
use crate::forward::waiting::unless_evicted;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::rule_shares::NodeBudget;
use crate::upstream::connection_auth;
use crate::upstream::pool::takeover::Need;
use crate::upstream::pool::{Endpoint, Lease};
use crate::upstream::relays::Relay;
use crate::upstream::sharing::{Reservation, Usage};

/// How often a request that waits for a connection to a relay looks at the result of its probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Provides the connection for one send. It changes the pool and the target's statistics, but
/// nothing in the request.
pub(super) struct Connector<'a> {
    context: SendContext<'a>,
}

impl<'a> Connector<'a> {
    #[inline]
    pub(super) fn new(context: SendContext<'a>) -> Connector<'a> {
        Connector { context }
    }

    /// Returns a pooled connection, if one is available and the send may reuse it.
    #[inline]
    pub(super) fn kept_connection(
        &self,
        connection: ConnectionReuse,
        usage: Usage,
        is_repeatable: bool,
        now: Instant,
    ) -> Option<Lease> {
        if !self.may_reuse(connection) {
            return None;
        }

        let SendContext { exchange, attempt, .. } = self.context;
        let pool = &attempt.worker.pool;
        let usual = attempt.next_hop();
        let special = self.special_endpoint(usual);
        let to = special.as_deref().unwrap_or(usual);

        if let Some(own) = exchange.client.known_bound_connections()
            && let Some(lease) = pool.own(to, own, now.into_std())
        {
            return Some(lease);
        }

        let is_unshared = self.is_unshared();
        if usage != Usage::Shared && !is_unshared {
            return pool.kept_exclusive(to, usage, is_repeatable, now.into_std());
        }

        let mut kept = pool.kept(to, is_unshared, is_repeatable, now.into_std());
        if is_unshared
            && self.context.authenticates()
            && let Some(lease) = &mut kept
        {
            self.keep_for_client(lease);
        }
        kept
    }

    /// Like `kept_connection`, but first takes an idle connection from another thread.
    pub(super) async fn other_threads_connection(
        &self,
        connection: ConnectionReuse,
        usage: Usage,
        is_repeatable: bool,
    ) -> Option<Lease> {
        // A head trial leaves a thread's only connection to other requests.
        if !self.may_reuse(connection) || usage == Usage::HeadTrial {
            return None;
        }

        let attempt = self.context.attempt;
        let special = self.special_endpoint(attempt.next_hop());
        let to = special.as_deref().unwrap_or(attempt.next_hop());
        let need =
            Need { is_http1_only: self.is_unshared(), is_repeatable, lifetime: Duration::ZERO };

        if !attempt.worker.pool.take_over(to, need).await {
            return None;
        }
        self.kept_connection(connection, usage, is_repeatable, Instant::now())
    }

    #[inline]
    fn may_reuse(&self, connection: ConnectionReuse) -> bool {
        connection != ConnectionReuse::New && !self.context.needs_own_connection()
    }

    /// Whether the send needs a connection that carries no other requests meanwhile.
    #[inline]
    fn is_unshared(&self) -> bool {
        self.context.authenticates() || self.context.attempt.carries_tunnel(self.context.exchange)
    }

    /// Records a new connection, for which the request has waited from `begun` until `ended`.
    pub(super) fn note_opened(
        &self,
        lease: &mut Lease,
        round_trip: Option<Duration>,
        begun: Instant,
        ended: Instant,
    ) {
        let attempt = self.context.attempt;
        let cell = &attempt.target().cell;
        let clock = attempt.worker.clock;

        if self.context.authenticates() {
            self.keep_for_client(lease);
        }
        if attempt.is_last_hop() && ended - begun < self.context.usual_connect_time() {
            cell.note_prompt_connection(clock.at(ended.into_std()));
        }

        // Record the round trip for the target, unless it was measured to a parent. That would not
        // reflect the distance to the target.
        if let Some(round_trip) = round_trip
            && !matches!(attempt.path, TargetPath::Parent(_))
        {
            cell.observe_connect(round_trip, clock.at(ended.into_std()));
        }
    }

    /// Records which request uses the connection, and reserves it if it must not be shared.
    #[inline]
    pub(super) fn begin_using(&self, lease: &mut Lease, reservation: Option<Reservation>) {
        if let Some(watch) = lease.watch() {
            let TargetAttempt { route, index, path, .. } = self.context.attempt;
            connections::record_use(watch, self.context.exchange, route, *index, path.node());
        }

        if let Some(reservation) = reservation
            && let Some(stream) = lease.http2()
        {
            stream.reserve(reservation);
        }
    }

    /// Records on its connection that a response head has arrived.
    #[inline]
    pub(super) fn note_response(
        &self,
        head: &Response<HeaderPresence>,
        lease: &mut Lease,
        waited: Duration,
    ) {
        lease.responded(waited);
        if head.body().www_authenticate && connection_auth::is_offered(head.headers()) {
            self.keep_for_client(lease);
        }
        spare::note_response(self.context, lease);
    }

    /// Reserves a connection for this client, which may be authenticated on it.
    ///
    /// Requests that are relayed over HTTP/2 share one inbound connection, so their clients cannot
    /// be told apart. In that case the connection is never reused.
    fn keep_for_client(&self, lease: &mut Lease) {
        if matches!(self.context.attempt.path, TargetPath::Relayed)
            && self.context.exchange.parts.version == Version::HTTP_2
        {
            lease.spoil();
        } else {
            lease.bind_to(self.context.exchange.client.bound_connections());
        }
    }

    /// Returns a variant of the endpoint `to`, if this request needs different connection settings.
    #[inline]
    fn special_endpoint(&self, to: &Endpoint) -> Option<Box<Endpoint>> {
        if self.context.passes_bytes() {
            return Some(to.for_bytes());
        }
        if to.address.scheme != Scheme::Https {
            return None;
        }

        let host = self.context.exchange.outgoing.host.as_ref().and_then(|host| host.to_str().ok());
        to.for_request(
            host.map(|host| url::split_port(host).0),
            grpc::is_call(&self.context.exchange.parts),
        )
    }

    /// Opens a new connection within the rule's share, and returns it with its round-trip time.
    pub(super) async fn dial(
        &self,
        usage: Usage,
    ) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let exchange = self.context.exchange;
        let claim = match exchange.scarce_descriptors() {
            Some(free) => Box::pin(exchange.claim_target_connection(free)).await?,
            None => None,
        };
        let (mut lease, round_trip) = self.open(usage).await?;

        // Do not charge an HTTP/2 connection to one request, because many share it.
        if let Some(claim) = claim
            && lease.http2().is_none()
        {
            exchange.recorder.keep_claim(NodeBudget::TargetConnections, Rc::new(claim));
        }
        Ok((lease, round_trip))
    }

    async fn open(&self, usage: Usage) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let SendContext { exchange, attempt, .. } = self.context;
        let pool = &attempt.worker.pool;
        let special = self.special_endpoint(attempt.next_hop());
        let to = special.as_deref().unwrap_or(attempt.next_hop());
        let is_tunnel = attempt.carries_tunnel(exchange);

        if self.context.authenticates() {
            return Box::pin(pool.open_for_connection_auth(to, is_tunnel)).await;
        }
        if self.context.needs_own_connection() {
            return Box::pin(unless_evicted(
                attempt.progress,
                pool.open_for_one_exchange(to, is_tunnel),
            ))
            .await;
        }
        if usage != Usage::Shared && !is_tunnel {
            let opening = pool.open_exclusive(to, usage);
            return Box::pin(unless_evicted(attempt.progress, opening)).await;
        }
        Box::pin(unless_evicted(attempt.progress, pool.open(to, is_tunnel))).await
    }

    /// Completes when a connection that has been pending since `begun` is no longer worth waiting
    /// for. Its timeout expires at `limit`.
    pub(super) async fn until_given_up(
        &self,
        overflow: &Overflow,
        env: &impl Environment,
        plan: &Plan<'_>,
        begun: Instant,
        limit: Instant,
    ) -> WaitEnd {
        let is_last_hop = self.context.attempt.is_last_hop();
        let waiting = async {
            if may_outwait(self.context, limit) {
                let late = LateConnection::new(self.context, env, plan, begun);
                return tokio::select! {
                    end = late.outwait(TestQuestion::Connects, limit) => end,
                    end = overflow.until_other_target(self.context, env, plan, begun), if is_last_hop => end,
                };
            }
            sleep_until(limit).await;
            self.context.attempt.worker.lag.note(limit.max(begun), Instant::now());
            WaitEnd::Timeout
        };

        if let TargetPath::Relay(relay) = &self.context.attempt.path {
            return tokio::select! {
                end = waiting => end,
                path = until_relay_is_replaced(relay, env, plan) => WaitEnd::OtherPath(path),
            };
        }
        if !self.context.attempt.upstream().has_siblings
            || !is_last_hop
            || self.context.authenticates()
        {
            return waiting.await;
        }

        let race = ReplicaRace::new(self.context, env, plan.tried(), limit);
        tokio::select! {
            end = waiting => end,
            Some(winner) = Box::pin(race.faster_replica()) => WaitEnd::FasterTarget(winner),
        }
    }
}

/// Returns another path once `relay` has failed its probe. The last path is never left.
async fn until_relay_is_replaced(
    relay: &Relay,
    env: &impl Environment,
    plan: &Plan<'_>,
) -> ForwardingPath {
    loop {
        if relay.has_failed_probe()
            && let Some(path) = plan.spare_relay(env)
        {
            return path;
        }
        sleep(PROBE_POLL_INTERVAL).await;
    }
}
