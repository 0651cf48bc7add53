//! Keeps an idle connection open to a distant address that has had a request recently.
//!
//! One task for each address looks for an idle connection once a second. If the node has none, or its
//! last one is about to expire, the task opens a spare. A busy HTTP/2 connection thus has a successor
//! when the server retires it, as nginx does after 1,000 requests.
//!
//! With HTTP/1.1, a single request is followed by about 90 handshakes. With HTTP/2,
//! it is five.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};
use tradewind_model::ids::RuleId;

use crate::exchange::worker::Worker;
use crate::forward::context::SendContext;
use crate::routes::active::{ActiveRoute, KnownTarget};
use crate::upstream::pool::takeover::Need;
use crate::upstream::pool::{Endpoint, Lease};

/// The shortest round trip at which a spare is worth its handshakes.
const MIN_DISTANCE: Duration = Duration::from_millis(20);
/// How long after its last request an address keeps a spare.
const KEEP_TIME: Duration = Duration::from_mins(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An address gets no spares if they last for less than this.
const MIN_LIFETIME: Duration = Duration::from_secs(2);
/// The most round trips of a handshake: one for TCP, and up to two for TLS.
const HANDSHAKE_ROUND_TRIPS: u32 = 3;
/// The time for a handshake in addition to its round trips.
const HANDSHAKE_MARGIN: Duration = Duration::from_millis(200);
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The task that keeps the spare of one address.
struct SpareTask {
    worker: Rc<Worker>,
    /// The rule whose request has started the task.
    rule: RuleId,
    target: Arc<KnownTarget>,
    endpoint: Endpoint,
    is_http2: bool,
}

/// Records that a target has responded on `lease`, and starts keeping a spare if it qualifies.
#[inline]
pub(super) fn note_response(context: SendContext<'_>, lease: &Lease) {
    if context.attempt.next_hop().learned.distance() >= Some(MIN_DISTANCE) {
        note_distant_response(context, lease);
    }
}

#[inline(never)]
fn note_distant_response(SendContext { exchange, attempt, .. }: SendContext<'_>, lease: &Lease) {
    // Relays and parents need no spare, because they keep idle connections for longer than `KEEP_TIME`.
    let Some(endpoint) = lease.spare_endpoint() else { return };
    if !attempt.is_last_hop()
        || !allows_spare(attempt.route, attempt.index)
        || attempt.carries_tunnel(exchange)
        || attempt.is_exploration()
        || exchange.mirrored.is_some()
    {
        return;
    }

    let warmth = endpoint.learned.warmth();
    let lifetime = lease.spare_lifetime();
    warmth.note_request(lifetime);
    if lifetime < Some(MIN_LIFETIME) || !warmth.begin_keeping() {
        return;
    }

    let worker = &exchange.worker;
    worker.metrics.warm_addresses.add(1);
    let task = SpareTask {
        worker: worker.clone(),
        rule: attempt.route.id.clone(),
        target: attempt.upstream().known.clone(),
        endpoint: endpoint.clone(),
        is_http2: lease.is_http2(),
    };
    if worker.metrics.warm_addresses.get().unsigned_abs() <= worker.bounds.node_spares as u64 {
        spawn_local(task.run());
    }
}

/// Whether the rule's requests go to this target by choice, over connections that stay open.
fn allows_spare(route: &ActiveRoute, index: usize) -> bool {
    let rule = &route.payload;
    let upstream = &rule.upstreams[index];
    rule.policy.forwarding.reuses_connections
        && rule.policy.forwarding.wait_for_target.is_zero()
        && rule.policy.passthrough.is_none()
        && !rule.upstreams.is_standby(index)
        && !rule.upstreams.level(index).leaving
        && upstream.weight > 0
        && !upstream.is_down()
}

impl SpareTask {
    /// Runs until the address needs no spare or cannot get one. Its next request starts a new task.
    async fn run(self) {
        let pool = &self.worker.pool;
        let warmth = self.endpoint.learned.warmth();
        let mut pause = CHECK_INTERVAL;
        let mut last_opened: Option<Instant> = None;

        loop {
            sleep(pause).await;
            pause = CHECK_INTERVAL;
            let Some(lead) = self.handshake_time().filter(|_| self.is_wanted()) else { break };

            pool.observe_idle_http2(&self.endpoint);
            if let Some(left) = self.find_idle(lead).await {
                pause = pause.min(left);
                continue;
            }
            if self.is_http2 && warmth.closes_http2_early.load(Relaxed) {
                continue;
            }

            // Give up on a target that closes unused connections at once.
            let age = last_opened.replace(Instant::now()).map(|it| it.elapsed());
            if age.is_some_and(|age| age < MIN_LIFETIME.min(warmth.quiet_time())) {
                break;
            }

            let opening = pool.open_spare(&self.endpoint, self.is_http2, warmth.spare_lifetime());
            let has_opened = timeout(OPEN_TIMEOUT, opening).await == Ok(true);
            tracing::debug!(url = %self.endpoint.address, has_opened, "tried to open a spare connection");
            if !has_opened {
                break;
            }
        }
        pool.close_spare(&self.endpoint);
    }

    /// The time to allow for a handshake. `None` if the address has turned out to be near.
    fn handshake_time(&self) -> Option<Duration> {
        let distance = self.endpoint.learned.distance().filter(|it| *it >= MIN_DISTANCE)?;
        Some(HANDSHAKE_ROUND_TRIPS * distance + HANDSHAKE_MARGIN)
    }

    fn is_wanted(&self) -> bool {
        let warmth = self.endpoint.learned.warmth();
        if warmth.quiet_time() >= KEEP_TIME
            || warmth.spare_lifetime() < MIN_LIFETIME
            || self.worker.draining.get()
            || self.worker.is_replaced.get()
            || !self.endpoint.is_current()
        {
            return false;
        }

        self.worker.routes.load().route(&self.rule).is_some_and(|route| {
            let mut upstreams = route.payload.upstreams.iter().enumerate();
            upstreams.any(|(index, it)| {
                Arc::ptr_eq(&it.known, &self.target) && allows_spare(route, index)
            })
        })
    }

    /// Looks for an idle connection that remains usable for longer than `lead`, and returns for how
    /// much longer. Moves it to this thread, so that later checks need no messages.
    async fn find_idle(&self, lead: Duration) -> Option<Duration> {
        let pool = &self.worker.pool;
        let time_left = || pool.idle_time_left(&self.endpoint).filter(|it| *it > lead);
        if time_left().is_none() {
            let need = Need { is_http1_only: false, is_repeatable: true, lifetime: lead };
            pool.take_over(&self.endpoint, need).await;
        }
        Some(time_left()? - lead)
    }
}

impl Drop for SpareTask {
    fn drop(&mut self) {
        self.worker.metrics.warm_addresses.add(-1);
        self.endpoint.learned.warmth().end_keeping();
    }
}
