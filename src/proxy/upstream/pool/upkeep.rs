//! Closes idle connections that are old, broken or over the pool's budget.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::{ConnectionPool, Endpoint};
use crate::upstream::idle_budget::EvictionCandidate;
use crate::upstream::idle_connection::IDLE_AGE;

/// Time between checks of the idle connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How many connections per target and thread may stay idle for longer than `SWEEP_INTERVAL`.
/// Without this limit, all connections of a burst would stay open until `IDLE_AGE`.
const MAX_UNUSED: usize = 128;
/// The maximum number of TLS server names for which a thread pools connections to one target.
/// Clients choose these names, so their number needs a limit.
const MAX_NAMES: usize = 256;
/// How long a connection to a relay may be idle; relays keep it for a little longer.
const RELAY_IDLE_AGE: Duration = Duration::from_secs(570);

impl ConnectionPool {
    /// Maintains the pool for the lifetime of the thread. Closes expired and broken connections,
    /// and refreshes the DNS names of connected targets.
    pub(crate) async fn run_upkeep(self: Rc<Self>) {
        let pool = self.clone();
        tokio::task::spawn_local(async move { pool.watcher.run().await });

        loop {
            tokio::select! {
                () = tokio::time::sleep(SWEEP_INTERVAL) => {}
                () = self.dialer.room.notified() => drop(self.idle.take()),
            }
            self.refresh_names();
            self.sweep(Instant::now());
        }
    }

    fn refresh_names(&self) {
        let http1 = self.idle.borrow();
        let http2 = self.shared.borrow();
        let replicas = http1.keys().chain(http2.keys()).filter_map(|to| to.replica.as_ref());
        self.dialer.resolver.refresh(replicas.map(|replica| &replica.name));
    }

    /// Closes the connections of the least recently used server names, so that the target stays
    /// within `MAX_NAMES`.
    pub(super) fn make_room_for_name(&self, to: &Endpoint) {
        let mut http1 = self.idle.borrow_mut();
        let mut http2 = self.shared.borrow_mut();
        let now = Instant::now();

        let of_http1 =
            http1.iter().map(|(key, kept)| (key, kept.last().map(|it| it.idle_time(now))));
        let of_http2 = http2
            .iter()
            .map(|(key, known)| (key, known.connections.iter().map(|it| it.idle()).min()));
        let mut others: Vec<_> = of_http1.chain(of_http2).filter(|it| it.1.is_some()).collect();
        others.retain(|(key, _)| key.is_named_by_host && Arc::ptr_eq(&key.learned, &to.learned));

        others.sort_unstable_by_key(|(_, idle)| *idle);
        let evicted: Vec<_> = others.iter().skip(MAX_NAMES - 1).map(|it| it.0.clone()).collect();
        for key in evicted {
            http1.remove(&key);
            http2.remove(&key);
        }
    }

    /// Runs one round of upkeep, which closes expired, broken and surplus connections.
    pub(crate) fn sweep(self: &Rc<Self>, now: Instant) {
        self.idle.borrow_mut().retain(|to, kept| {
            kept.retain_mut(|idle| idle.check(&to.learned, now));
            let unused = kept.partition_point(|idle| idle.idle_time(now) > SWEEP_INTERVAL);
            kept.drain(..unused.saturating_sub(MAX_UNUSED));
            !kept.is_empty()
        });

        self.shared.borrow_mut().retain(|to, known| {
            known.remove_closed(to);
            known.connections.retain(|it| it.idle() < max_idle_time(to));
            known.close_unused_extras(now);
            self.open_extras(to, known);
            !known.connections.is_empty() || Arc::strong_count(&known.opening) > 1
        });

        self.budget.begin_period();
        self.enforce_budget();
        self.withdraw_empty_offers();
    }

    /// Closes the least useful idle connections if there are too many.
    #[inline]
    pub(super) fn enforce_budget(&self) {
        if self.budget.is_exceeded() {
            self.evict(Instant::now());
        }
    }

    #[cold]
    fn evict(&self, now: Instant) {
        let mut http1 = self.idle.borrow_mut();
        let mut http2 = self.shared.borrow_mut();

        let mut candidates = Vec::new();
        for (to, kept) in http1.iter() {
            let rule = to.learned.rule.load(Relaxed);
            candidates
                .extend(kept.iter().map(|it| EvictionCandidate { rule, idle: it.idle_time(now) }));
        }
        for (to, known) in http2.iter() {
            let rule = to.learned.rule.load(Relaxed);
            let idle = known.connections.iter().filter(|it| it.counts_as_idle());
            candidates.extend(idle.map(|it| EvictionCandidate { rule, idle: it.idle() }));
        }

        // Apply the verdicts by position. The maps have not changed, so they are visited in the
        // same order as above.
        let mut evicted = self.budget.choose_evicted(&candidates).into_iter();
        let mut keeps_next = || evicted.next() != Some(true);
        for kept in http1.values_mut() {
            kept.retain(|_| keeps_next());
        }
        for known in http2.values_mut() {
            known.connections.retain(|it| !it.counts_as_idle() || keeps_next());
        }
        http1.retain(|_, kept| !kept.is_empty());
    }
}

/// How long an HTTP/2 connection may be idle.
pub(super) fn max_idle_time(to: &Endpoint) -> Duration {
    if to.is_relay { RELAY_IDLE_AGE } else { IDLE_AGE }
}
