//! What a mechanism may read about the request and its current attempt.

use std::time::Duration;

use tokio::time::Instant;
use tradewind_balancer::plan::PlanScope;
use tradewind_platform::net::happy_eyeballs::STAGGER;

use crate::exchange::Exchange;
use crate::forward::attempt::TargetAttempt;
use crate::routes::active::Upstream;
use crate::transport::fields::relay_headers::PROPAGATION_TIME;
use crate::upstream::connection_auth;

/// The round trips needed to connect: one for TCP, and up to two for TLS.
const ROUND_TRIPS: f64 = 3.0;

/// A read-only view of a request and its current attempt.
#[derive(Clone, Copy)]
pub(super) struct SendContext<'a> {
    pub(super) exchange: &'a Exchange,
    pub(super) scope: PlanScope,
    pub(super) attempt: &'a TargetAttempt<'a>,
}

impl<'a> SendContext<'a> {
    #[inline]
    pub(super) fn new(
        exchange: &'a Exchange,
        scope: PlanScope,
        attempt: &'a TargetAttempt<'a>,
    ) -> SendContext<'a> {
        SendContext { exchange, scope, attempt }
    }

    #[inline]
    pub(super) fn upstream(&self, target: usize) -> &'a Upstream {
        &self.attempt.route.payload.upstreams[target]
    }

    pub(super) fn has_several_targets(&self) -> bool {
        self.attempt.route.payload.upstreams.iter().filter(|it| it.weight > 0).nth(1).is_some()
    }

    /// Whether the request uses connection-bound authentication (NTLM, Negotiate).
    #[inline]
    pub(super) fn authenticates(&self) -> bool {
        self.exchange.presence.authorization
            && connection_auth::is_used(&self.exchange.parts.headers)
    }

    /// Whether the request needs a new connection because of `connections.reuse: false`.
    /// Connection-bound authentication is exempt, because it cannot work without reuse.
    #[inline]
    pub(super) fn needs_own_connection(&self) -> bool {
        !self.attempt.route.payload.policy.forwarding.reuses_connections
            && self.attempt.is_last_hop()
            && !self.authenticates()
    }

    /// Whether this node forwards the raw bytes of a passthrough or TCP client directly to the
    /// target.
    #[inline]
    pub(super) fn passes_bytes(&self) -> bool {
        self.exchange.upgrade.is_bytes() && self.attempt.is_last_hop()
    }

    /// The deadline for the response head, which restarts whenever the upload makes progress.
    pub(super) fn head_deadline(&self) -> Instant {
        self.exchange.head_deadline(self.attempt.progress.moved())
    }

    /// How long a send that begins now may wait for its response head.
    pub(super) fn time_for_send(&self) -> Duration {
        time_left(self.exchange, Instant::now()).min(self.attempt.per_try())
    }

    /// The time within which a healthy target accepts a connection, unless a packet is lost.
    pub(super) fn usual_connect_time(&self) -> Duration {
        STAGGER + Duration::from_secs_f64(ROUND_TRIPS * self.attempt.target().cell.net_ms() / 1e3)
    }
}

/// The time that a request has left for attempts. It is measured from the request head, so that
/// resending a body does not gain time for more attempts.
pub(super) fn time_left(exchange: &Exchange, now: Instant) -> Duration {
    exchange.head_deadline(exchange.begun()).saturating_duration_since(now)
}

/// Whether the node's rules have changed so recently that other nodes may still lack the change.
pub(super) fn has_new_rules(exchange: &Exchange) -> bool {
    exchange.worker.routes.load().published.elapsed() < PROPAGATION_TIME
}
