//! Finds or opens the connection to the next hop: the target, a relay or a parent.

pub(super) mod large_head;
pub(super) mod late_connection;
mod late_replica;
mod overflow;

use std::time::Duration;

use http::Version;
use tokio::time::{Instant, sleep, sleep_until};
use tradewind_model::rule::Scheme;
use tradewind_routing::path_health::ForwardingPath;
use tradewind_routing::plan::{ConnectionReuse, Plan, RequestDelivery, SendFailure};

use self::late_connection::WaitEnd;
use crate::compare::TestQuestion;
use crate::exchange::{grpc, url};
use crate::forward::sender::Sender;
use crate::forward::target_path::TargetPath;
use crate::forward::waiting::unless_evicted;
use crate::transport::failure::RequestFailure;
use crate::upstream::connection_auth;
use crate::upstream::happy_eyeballs::STAGGER;
use crate::upstream::pool::{Endpoint, Lease};
use crate::upstream::relays::Relay;
use crate::upstream::sharing::Usage;

/// How often a request that waits for a connection to a relay looks at the result of its probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The round trips needed to connect: one for TCP, and up to two for TLS.
const ROUND_TRIPS: f64 = 3.0;

impl Sender<'_> {
    /// Returns a pooled connection, if one is available and the send may reuse it.
    #[inline]
    pub(super) fn kept_connection(
        &self,
        connection: ConnectionReuse,
        usage: Usage,
        plan: &Plan<'_>,
        now: Instant,
    ) -> Option<Lease> {
        if connection == ConnectionReuse::New || self.needs_own_connection() {
            return None;
        }

        let pool = &self.attempt.worker.pool;
        let usual = self.next_hop();
        let special = self.special_endpoint(usual);
        let to = special.as_deref().unwrap_or(usual);

        if let Some(own) = self.exchange.client.known_bound_connections()
            && let Some(lease) = pool.own(to, own, now.into_std())
        {
            return Some(lease);
        }

        let authenticates = self.authenticates();
        let is_unshared = authenticates || self.attempt.carries_tunnel(self.exchange);
        if usage != Usage::Shared && !is_unshared {
            return pool.kept_exclusive(to, usage, self.is_repeatable(plan), now.into_std());
        }

        let mut kept = pool.kept(to, is_unshared, self.is_repeatable(plan), now.into_std());
        if authenticates && let Some(lease) = &mut kept {
            self.keep_for_client(lease);
        }
        kept
    }

    /// Opens a connection to the next hop. If the rule has the default `timeouts.connect`, the wait
    /// may exceed it, until tests find a connection, path or target that works.
    pub(super) async fn open_connection(
        &mut self,
        usage: Usage,
        plan: &Plan<'_>,
    ) -> Result<Lease, SendFailure> {
        let worker = self.attempt.worker;
        let limit = self.attempt.route.payload.policy.timeouts.connect.min(self.attempt.longest);
        let begun = Instant::now();
        let until = self.exchange.head_deadline(self.attempt.progress.moved()).min(begun + limit);

        if self.is_last_hop() {
            self.unaccepted_since.get_or_insert(begun);
        }

        // Connect, until the wait is no longer worthwhile.
        let opened = tokio::select! {
            biased;
            opened = self.dial(usage) => Ok(opened),
            end = self.until_given_up(begun, until, plan) => Err(end),
        };
        let ended = Instant::now();
        self.waited += ended - begun;

        let (mut lease, round_trip) = match opened {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return Err(self.failure_to_connect(error, limit)),
            Err(end) => {
                let timeout = self.failure_to_connect(RequestFailure::ConnectTimeout, limit);
                return Err(self.explain_timeout(timeout, end));
            }
        };

        if self.authenticates() {
            self.keep_for_client(&mut lease);
        }
        if self.is_last_hop() {
            self.unaccepted_since = None;
            if ended - begun < self.usual_connect_time() {
                self.attempt
                    .target()
                    .cell
                    .note_prompt_connection(worker.clock.at(ended.into_std()));
            }
        }

        // Record the round trip for the target, unless it was measured to a parent. That would not
        // reflect the distance to the target.
        if let Some(round_trip) = round_trip
            && !matches!(self.attempt.path, TargetPath::Parent(_))
        {
            self.attempt
                .target()
                .cell
                .observe_connect(round_trip, worker.clock.at(ended.into_std()));
        }
        Ok(lease)
    }

    /// Reserves a connection for this client, which may be authenticated on it.
    ///
    /// Requests that are relayed over HTTP/2 share one inbound connection, so their clients cannot
    /// be told apart. In that case the connection is never reused.
    pub(super) fn keep_for_client(&self, lease: &mut Lease) {
        if matches!(self.attempt.path, TargetPath::Relayed)
            && self.exchange.parts.version == Version::HTTP_2
        {
            lease.spoil();
        } else {
            lease.bind_to(self.exchange.client.bound_connections());
        }
    }

    /// Whether the request needs a new connection because of `connections.reuse: false`.
    /// Connection-bound authentication is exempt, because it cannot work without reuse.
    #[inline]
    pub(super) fn needs_own_connection(&self) -> bool {
        !self.attempt.route.payload.policy.forwarding.reuses_connections
            && self.is_last_hop()
            && !self.authenticates()
    }

    /// Whether this node forwards the raw bytes of a passthrough or TCP client directly to the
    /// target.
    #[inline]
    pub(super) fn passes_bytes(&self) -> bool {
        self.exchange.upgrade.is_bytes() && self.is_last_hop()
    }

    /// Returns a variant of the endpoint `to`, if this request needs different connection settings.
    #[inline]
    fn special_endpoint(&self, to: &Endpoint) -> Option<Box<Endpoint>> {
        if self.passes_bytes() {
            return Some(to.for_bytes());
        }
        if to.address.scheme != Scheme::Https {
            return None;
        }

        let host = self.exchange.outgoing.host.as_ref().and_then(|host| host.to_str().ok());
        to.for_request(
            host.map(|host| url::split_port(host).0),
            grpc::is_call(&self.exchange.parts),
        )
    }

    /// Opens a new connection, and returns it with its round-trip time.
    async fn dial(&self, usage: Usage) -> Result<(Lease, Option<Duration>), RequestFailure> {
        let pool = &self.attempt.worker.pool;
        let special = self.special_endpoint(self.next_hop());
        let to = special.as_deref().unwrap_or(self.next_hop());
        let is_tunnel = self.attempt.carries_tunnel(self.exchange);

        if self.authenticates() {
            return Box::pin(pool.open_for_connection_auth(to, is_tunnel)).await;
        }
        if self.needs_own_connection() {
            return Box::pin(unless_evicted(
                self.attempt.progress,
                pool.open_for_one_exchange(to, is_tunnel),
            ))
            .await;
        }
        if usage != Usage::Shared && !is_tunnel {
            let opening = pool.open_exclusive(to, usage);
            return Box::pin(unless_evicted(self.attempt.progress, opening)).await;
        }
        Box::pin(unless_evicted(self.attempt.progress, pool.open(to, is_tunnel))).await
    }

    /// Completes when a pending connection is no longer worth waiting for.
    async fn until_given_up(&self, begun: Instant, limit: Instant, plan: &Plan<'_>) -> WaitEnd {
        let waiting = async {
            if self.may_outwait(limit) {
                return tokio::select! {
                    end = self.outwait(TestQuestion::Connects, begun, limit, plan) => end,
                    end = self.until_overflow(begun, plan), if self.is_last_hop() => end,
                };
            }
            sleep_until(limit).await;
            self.attempt.worker.lag.note(limit.max(begun), Instant::now());
            WaitEnd::Timeout
        };

        if let TargetPath::Relay(relay) = &self.attempt.path {
            return tokio::select! {
                end = waiting => end,
                path = self.until_relay_is_replaced(relay, plan) => WaitEnd::OtherPath(path),
            };
        }
        if !self.attempt.upstream().has_siblings || !self.is_last_hop() || self.authenticates() {
            return waiting.await;
        }

        tokio::select! {
            end = waiting => end,
            Some(winner) = Box::pin(self.faster_replica(plan.tried(), limit)) => WaitEnd::FasterTarget(winner),
        }
    }

    /// The time within which a healthy target accepts a connection, unless a packet is lost.
    pub(super) fn usual_connect_time(&self) -> Duration {
        STAGGER + Duration::from_secs_f64(ROUND_TRIPS * self.attempt.target().cell.net_ms() / 1e3)
    }

    /// Returns another path once `relay` has failed its probe. The last path is never left.
    async fn until_relay_is_replaced(&self, relay: &Relay, plan: &Plan<'_>) -> ForwardingPath {
        loop {
            if relay.has_failed_probe()
                && let Some(path) = plan.spare_relay(self)
            {
                return path;
            }
            sleep(PROBE_POLL_INTERVAL).await;
        }
    }

    fn failure_to_connect(&mut self, error: RequestFailure, limit: Duration) -> SendFailure {
        let is_cut_short = self.had_less_than(limit, self.path_since);
        SendFailure { is_cut_short, ..self.connection_failure(error, RequestDelivery::Unsent) }
    }

    #[inline]
    pub(super) fn next_hop(&self) -> &Endpoint {
        match &self.attempt.path {
            TargetPath::Relay(node) | TargetPath::Parent(node) => &node.endpoint,
            TargetPath::Direct | TargetPath::Relayed => &self.attempt.target().endpoint,
        }
    }

    fn is_last_hop(&self) -> bool {
        matches!(self.attempt.path, TargetPath::Direct | TargetPath::Relayed)
    }

    /// Whether the request uses connection-bound authentication (NTLM, Negotiate).
    #[inline]
    fn authenticates(&self) -> bool {
        self.exchange.presence.authorization
            && connection_auth::is_used(&self.exchange.parts.headers)
    }
}
