//! The host name of a target and its replicas, shared by all threads. `resolve` sends the queries.
//!
//! The replicas are the IPv4 addresses in the last response of the resolver, or else its IPv6 addresses, so
//! that all nodes agree on them. DNS does not say which two addresses are one host. A replica therefore
//! falls back to an IPv6 address only while no other replica shows that IPv4 works. A failed query changes
//! no address.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tradewind_model::lock::Locked;
use tradewind_model::rule::TargetAddress;
use tradewind_platform::dns;

use crate::upstream::happy_eyeballs;

/// A host and a port. The address policy depends on both.
pub(crate) type NameKey = (Arc<str>, u16);

/// What is known about a name.
#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) key: NameKey,
    state: watch::Sender<State>,
    /// The resolver says that the name has no address any more.
    is_gone: AtomicBool,
    changes: Arc<NameChanges>,
    /// While it is in use, it is resolved at multiples of `REFRESH` after this random moment. That spreads
    /// the queries of many names over time.
    phase: Instant,
    /// Whether a task waits for the next such moment.
    is_scheduled: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The last successful response, the preferred family first, and its time.
    found: Vec<IpAddr>,
    answered: Option<Instant>,
    /// The allowed addresses of both families, in order.
    replicas: Arc<[IpAddr]>,
    fallbacks: Vec<IpAddr>,
    /// The replicas that have accepted their last connection.
    working: BTreeSet<IpAddr>,
    /// The queries that have failed since `answered`.
    failures: u32,
    /// When the query in progress began.
    asked: Option<Instant>,
    /// The earliest time to resolve the name again; none before the first query has ended.
    due: Option<Instant>,
}

/// The names whose replicas have changed since the routing table was made.
#[derive(Debug, Default)]
pub(crate) struct NameChanges {
    changed: Mutex<BTreeSet<NameKey>>,
    pub(crate) notify: Notify,
}

/// One server behind a name.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) name: Arc<Name>,
    /// None stands for any of them, until the name has been resolved.
    pub(crate) ip: Option<IpAddr>,
    /// The address to which connecting has failed last, and until when it is tried after the others.
    avoided: Mutex<Option<(IpAddr, Instant)>>,
}

impl NameChanges {
    pub(crate) fn take(&self) -> BTreeSet<NameKey> {
        std::mem::take(&mut self.changed.locked())
    }
}

impl Name {
    pub(crate) fn key_of(address: &TargetAddress) -> NameKey {
        (address.host().into(), address.port)
    }

    pub(crate) fn new(key: NameKey, changes: Arc<NameChanges>) -> Arc<Name> {
        Arc::new(Name {
            key,
            state: watch::Sender::default(),
            is_gone: false.into(),
            changes,
            phase: Instant::now() + REFRESH.mul_f64(rand::random()),
            is_scheduled: false.into(),
        })
    }

    /// Empty until the name has been resolved to an address that may be connected to.
    pub(crate) fn replicas(&self) -> Arc<[IpAddr]> {
        self.state.borrow().replicas.clone()
    }

    /// Whether its replicas are only the last ones that it had. They are then a last resort.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_gone.load(Relaxed)
    }

    /// Whether it had addresses, and the resolver now denies them or has failed more than once.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_gone() || self.state.borrow().failures > 1
    }

    /// Whether there is a response younger than this.
    pub(super) fn is_younger(&self, than: Duration) -> bool {
        self.state.borrow().answered.is_some_and(|at| at.elapsed() < than)
    }

    /// When to resolve it next, if it is in use; none if no query has ended yet.
    fn next_query(&self) -> Option<Instant> {
        let earliest = self.state.borrow().due?.max(Instant::now());
        let periods = (earliest - self.phase).div_duration_f64(REFRESH).ceil();
        Some(self.phase + REFRESH.mul_f64(periods))
    }

    /// Waits for the time of its next query, which is `first` for a new name. None if a task does already.
    pub(super) fn schedule(
        self: &Arc<Name>,
        first: Instant,
    ) -> Option<impl Future<Output = Option<Arc<Name>>> + use<>> {
        if self.is_scheduled.swap(true, Relaxed) {
            return None;
        }
        let name = self.clone();
        Some(async move {
            // A slow failure of the query in progress postpones the next one.
            let _ = name.state.subscribe().wait_for(|state| state.asked.is_none()).await;
            let due = name.next_query().unwrap_or(first);
            // A name is watched for as long as it exists, so waiting must not keep it.
            let weak = Arc::downgrade(&name);
            drop(name);
            tokio::time::sleep_until(due).await;
            let name = weak.upgrade()?;
            name.is_scheduled.store(false, Relaxed);
            Some(name)
        })
    }

    /// When the query in progress began. Without one, the caller has to send it.
    pub(super) fn claim_query(&self, now: Instant) -> Option<Instant> {
        let mut running = None;
        self.state.send_if_modified(|state| {
            running = state.asked;
            state.asked.get_or_insert(now);
            false
        });
        running
    }

    /// Waits until a query has ended, and no other one is in progress.
    pub(crate) async fn settled(&self) {
        let is_settled = |state: &State| state.asked.is_none() && state.due.is_some();
        // The sender is alive.
        let _ = self.state.subscribe().wait_for(is_settled).await;
    }

    /// Ends a query. A slow failure is likely to repeat, so a name may use only a fifth of the time of one
    /// resolver thread.
    pub(crate) fn answer(
        &self,
        found: io::Result<Vec<IpAddr>>,
        is_allowed: impl Fn(IpAddr) -> bool,
    ) {
        let now = Instant::now();
        self.state.send_modify(|state| {
            let begun = state.asked.take().unwrap_or(now);
            let found = match found {
                Ok(found) => found,
                Err(error) => {
                    state.due = Some(now + MIN_PAUSE.max((now - begun) * 4));
                    state.failures += u32::from(state.answered.is_some());
                    let is_gone = dns::system::is_unknown_name(&error) && state.answered.is_some();
                    if is_gone && !self.is_gone.swap(true, Relaxed) {
                        let name = &*self.key.0;
                        tracing::warn!(
                            name,
                            "the name of a target has no address any more: its last ones get \
                             requests only if no other target is available"
                        );
                    }
                    return;
                }
            };
            self.is_gone.store(false, Relaxed);
            state.failures = 0;
            let allowed: BTreeSet<_> = found.iter().copied().filter(|ip| is_allowed(*ip)).collect();
            let has_ipv4 = allowed.iter().any(IpAddr::is_ipv4);
            let replicas: Vec<_>;
            (replicas, state.fallbacks) = allowed.iter().partition(|ip| ip.is_ipv4() == has_ipv4);
            state.working.retain(|ip| allowed.contains(ip));
            (state.found, state.answered, state.due) = (found, Some(now), Some(begun + MIN_PAUSE));
            if *state.replicas != replicas {
                state.replicas = replicas.into();
                self.changes.changed.locked().insert(self.key.clone());
                self.changes.notify.notify_one();
            }
        });
    }
}

impl State {
    /// The IPv6 address that may stand in for a replica.
    fn fallback(&self, replica: IpAddr) -> Option<IpAddr> {
        let rank = self.replicas.binary_search(&replica).ok()?;
        let fallback = self.fallbacks[rank.checked_rem(self.fallbacks.len())?];
        self.working.iter().all(|ip| *ip == replica).then_some(fallback)
    }
}

impl Replica {
    pub(crate) fn new(name: Arc<Name>, ip: Option<IpAddr>) -> Arc<Replica> {
        Arc::new(Replica { name, ip, avoided: Mutex::default() })
    }

    /// Whether it is what the name stands for at present.
    pub(crate) fn is_current(&self) -> bool {
        let replicas = &self.name.state.borrow().replicas;
        self.ip.map_or(replicas.is_empty(), |ip| replicas.binary_search(&ip).is_ok())
    }

    /// The addresses in the order in which a connection tries them. A request may have chosen a replica
    /// just before its name lost it; any other one then stands in.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let state = &*self.name.state.borrow();
        let mut addresses = match self.ip.map(|ip| (ip, state.replicas.binary_search(&ip))) {
            Some((ip, Ok(_))) => [Some(ip), state.fallback(ip)].into_iter().flatten().collect(),
            Some((_, Err(rank))) => happy_eyeballs::order(&state.found, rank),
            None => happy_eyeballs::order(&state.found, 0),
        };
        if state.replicas.len() == 1 {
            // Both addresses are one host, so the preference of the resolver applies (RFC 6724).
            addresses.sort_by_key(|ip| ip.is_ipv4() != state.found[0].is_ipv4());
        }
        if let Some((avoided, _)) = self.avoided.locked().filter(|it| Instant::now() < it.1) {
            addresses.sort_by_key(|ip| *ip == avoided);
        }
        addresses
    }

    /// Whether a connection to this other address may still stand in for it.
    pub(super) fn falls_back_to(&self, ip: IpAddr) -> bool {
        self.ip.is_some_and(|own| self.name.state.borrow().fallback(own) == Some(ip))
    }

    /// Records whether an address has accepted a connection. If not, the next ones try it last.
    pub(super) fn connected(&self, ip: IpAddr, is_accepted: bool) {
        if !is_accepted {
            *self.avoided.locked() = Some((ip, Instant::now() + AVOIDED));
        }
        self.name.state.send_if_modified(|state| {
            if is_accepted && state.replicas.contains(&ip) {
                state.working.insert(ip);
            } else {
                state.working.remove(&ip);
            }
            false
        });
    }
}

/// The time between the queries for a name that is in use.
const REFRESH: Duration = Duration::from_secs(5);
/// The least time between one of those and a query that a connection has needed.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// How long an address is tried last after connecting to it has failed.
const AVOIDED: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
    }

    fn resolved(found: &str) -> Arc<Name> {
        let name = Name::new(("shop.test".into(), 80), Arc::default());
        name.answer(Ok(ips(found)), |ip| !ip.is_loopback());
        name
    }

    fn replica(name: &Arc<Name>, ip: &str) -> Arc<Replica> {
        Replica::new(name.clone(), ip.parse().ok())
    }

    #[test]
    fn the_replicas_are_the_allowed_addresses_of_one_family() {
        for (found, replicas) in [
            ("192.0.2.2 192.0.2.1 192.0.2.2", "192.0.2.1 192.0.2.2"),
            ("fd00::2 fd00::1 192.0.2.1", "192.0.2.1"),
            ("fd00::2 fd00::1", "fd00::1 fd00::2"),
            ("fd00::1 192.0.2.1 192.0.2.2", "192.0.2.1 192.0.2.2"),
            ("127.0.1.1 192.0.2.1", "192.0.2.1"),
            ("127.0.1.1", ""),
        ] {
            assert_eq!(*resolved(found).replicas(), ips(replicas), "{found}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_addresses_of_one_host_fall_back_to_each_other() {
        let name = resolved("fd00::1 192.0.2.1");
        let host = replica(&name, "192.0.2.1");
        assert_eq!(host.addresses(), ips("fd00::1 192.0.2.1"));
        host.connected(ips("fd00::1")[0], false);
        host.connected(ips("192.0.2.1")[0], true);
        assert_eq!(host.addresses(), ips("192.0.2.1 fd00::1"));
        tokio::time::advance(AVOIDED).await;
        assert_eq!(host.addresses(), ips("fd00::1 192.0.2.1"));
    }

    #[test]
    fn ipv6_stands_in_for_a_replica_only_while_ipv4_works_nowhere_and_the_name_has_the_address() {
        let name = resolved("fd00::2 fd00::1 192.0.2.2 192.0.2.1");
        let [first, second] = ["192.0.2.1", "192.0.2.2"].map(|ip| replica(&name, ip));
        assert_eq!(second.addresses(), ips("192.0.2.2 fd00::2"));
        first.connected(ips("192.0.2.1")[0], true);
        assert_eq!(second.addresses(), ips("192.0.2.2"), "fd00::2 may be the first host");
        first.connected(ips("192.0.2.1")[0], false);
        assert!(second.falls_back_to(ips("fd00::2")[0]));
        name.answer(Ok(ips("fd00::3 fd00::1 192.0.2.2 192.0.2.1")), |_| true);
        assert!(!second.falls_back_to(ips("fd00::2")[0]));
    }

    #[test]
    fn an_address_that_the_name_has_lost_is_never_connected_to() {
        let name = resolved("192.0.2.1 192.0.2.2");
        let first = replica(&name, "192.0.2.1");
        assert!(first.is_current() && first.addresses() == ips("192.0.2.1"));
        name.answer(Ok(ips("192.0.2.2")), |_| true);
        assert!(!first.is_current() && first.addresses() == ips("192.0.2.2"));
    }

    #[tokio::test(start_paused = true)]
    async fn only_other_replicas_are_a_change_and_a_slow_failure_delays_the_next_query() {
        let name = resolved("192.0.2.1 192.0.2.2");
        assert_eq!(name.changes.take().len(), 1);
        name.answer(Ok(ips("192.0.2.2 192.0.2.1")), |_| true);
        assert_eq!(name.claim_query(Instant::now()), None);
        tokio::time::advance(Duration::from_secs(10)).await;
        name.answer(Err(io::ErrorKind::TimedOut.into()), |_| true);
        assert!(name.changes.take().is_empty() && name.replicas().len() == 2 && !name.is_gone());
        assert!(!name.is_lost(), "one failure may be a lost packet");
        let pause = name.next_query().unwrap() - Instant::now();
        assert!((40..45).contains(&pause.as_secs()), "{pause:?}");
        name.answer(Err(io::ErrorKind::TimedOut.into()), |_| true);
        assert!(name.is_lost() && !name.is_gone());
    }
}
