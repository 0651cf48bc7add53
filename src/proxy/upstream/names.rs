//! The host name of a target and its replicas, shared by all threads. `resolve` sends the queries.
//!
//! The replicas are the IPv4 addresses of the last DNS response, or its IPv6 addresses if it has no
//! IPv4 ones, so that all nodes agree on them. DNS does not reveal which IPv4 and IPv6 addresses
//! belong to the same host. A replica therefore falls back to IPv6 only while no other replica
//! proves that IPv4 works. A failed query leaves the addresses unchanged.
//!
//! Once a name no longer exists, its addresses may belong to another service. Only a target whose
//! certificate is verified may still use them.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tradewind_model::lock::Locked;
use tradewind_model::rule::TargetAddress;
use tradewind_platform::dns;
use tradewind_platform::net::happy_eyeballs;

/// A host and a port. The address policy depends on both.
pub(crate) type NameKey = (Arc<str>, u16);

/// A target's host name with its DNS state.
#[derive(Debug)]
pub(crate) struct TargetName {
    pub(crate) key: NameKey,
    state: watch::Sender<State>,
    /// How often the resolver has answered that the name does not exist, since it last had an
    /// address. Stops at `UNKNOWN_ANSWERS_UNTIL_REMOVED`.
    unknown_answers: AtomicU8,
    changes: Arc<NameChanges>,
    /// A random start for the name's refresh schedule, which repeats every `REFRESH_INTERVAL`. It spreads
    /// the queries of many names over time.
    phase: Instant,
    /// Whether a task is waiting for the name's next refresh.
    is_scheduled: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// The addresses of the last successful response, with the preferred family first.
    found: Vec<IpAddr>,
    answered: Option<Instant>,
    /// The allowed addresses of the replicas' family, sorted. `fallbacks` holds the other family.
    replicas: Arc<[IpAddr]>,
    fallbacks: Vec<IpAddr>,
    /// The replicas that have accepted their last connection.
    working: BTreeSet<IpAddr>,
    /// The number of failed queries since the last successful response.
    failures: u32,
    /// When the query in progress began.
    asked: Option<Instant>,
    /// The earliest time to resolve the name again. `None` until the first query has ended.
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
    pub(crate) name: Arc<TargetName>,
    /// The replica's address. `None` represents any replica until the name has been resolved.
    pub(crate) ip: Option<IpAddr>,
    /// The address of the last failed connection, and until when that address is tried last.
    avoided: Mutex<Option<(IpAddr, Instant)>>,
}

impl NameChanges {
    pub(crate) fn take(&self) -> BTreeSet<NameKey> {
        std::mem::take(&mut self.changed.locked())
    }
}

impl TargetName {
    pub(crate) fn key_of(address: &TargetAddress) -> NameKey {
        (address.host.as_str().into(), address.port)
    }

    pub(crate) fn new(key: NameKey, changes: Arc<NameChanges>) -> Arc<TargetName> {
        Arc::new(TargetName {
            key,
            state: watch::Sender::default(),
            unknown_answers: 0.into(),
            changes,
            phase: Instant::now() + REFRESH_INTERVAL.mul_f64(rand::random()),
            is_scheduled: false.into(),
        })
    }

    /// Returns the replicas' addresses. The list is empty until the name resolves to an allowed
    /// address.
    pub(crate) fn replicas(&self) -> Arc<[IpAddr]> {
        self.state.borrow().replicas.clone()
    }

    /// Whether the name no longer has an address. Its last known replicas are then at most a last
    /// resort.
    pub(crate) fn is_gone(&self) -> bool {
        self.unknown_answers.load(Relaxed) > 0
    }

    /// Whether a further answer has confirmed that the name is gone.
    pub(super) fn is_removed(&self) -> bool {
        self.unknown_answers.load(Relaxed) >= UNKNOWN_ANSWERS_UNTIL_REMOVED
    }

    /// Whether the name once resolved, but is now unknown to the resolver or has failed repeatedly.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_gone() || self.state.borrow().failures > 1
    }

    /// Whether the last successful response is younger than `than`.
    pub(super) fn is_younger(&self, than: Duration) -> bool {
        self.state.borrow().answered.is_some_and(|at| at.elapsed() < than)
    }

    /// Returns the time of the name's next refresh, or `None` if no query has ended yet.
    fn next_query(&self) -> Option<Instant> {
        let earliest = self.state.borrow().due?.max(Instant::now());
        let periods = (earliest - self.phase).div_duration_f64(REFRESH_INTERVAL).ceil();
        Some(self.phase + REFRESH_INTERVAL.mul_f64(periods))
    }

    /// Returns a future that waits until the next query is due, which is at `first` for a new name.
    /// Returns `None` if another task is already waiting.
    pub(super) fn schedule(
        self: &Arc<TargetName>,
        first: Instant,
    ) -> Option<impl Future<Output = Option<Arc<TargetName>>> + use<>> {
        if self.is_scheduled.swap(true, Relaxed) {
            return None;
        }

        let name = self.clone();
        Some(async move {
            // Wait for the query in progress first, because a slow failure postpones the next one.
            let _ = name.state.subscribe().wait_for(|state| state.asked.is_none()).await;
            let due = name.next_query().unwrap_or(first);

            // Hold only a weak reference while sleeping. A name is refreshed for as long as it
            // exists, so a strong one would keep an unused name alive.
            let weak = Arc::downgrade(&name);
            drop(name);
            tokio::time::sleep_until(due).await;

            let name = weak.upgrade()?;
            name.is_scheduled.store(false, Relaxed);
            Some(name)
        })
    }

    /// Claims the next query. Returns the start time of a query that is already running, or `None`
    /// if the caller must send the query.
    pub(super) fn claim_query(&self, now: Instant) -> Option<Instant> {
        let mut running = None;
        self.state.send_if_modified(|state| {
            running = state.asked;
            state.asked.get_or_insert(now);
            false
        });
        running
    }

    /// Waits until at least one query has ended and none is in progress.
    pub(crate) async fn settled(&self) {
        let is_settled = |state: &State| state.asked.is_none() && state.due.is_some();
        // This cannot fail, because `self` owns the sender.
        let _ = self.state.subscribe().wait_for(is_settled).await;
    }

    /// Records the result of a query.
    ///
    /// A slow failure is likely to repeat. The next query is therefore delayed, so that the name
    /// occupies a resolver thread for at most a fifth of the time.
    pub(crate) fn finish_query(
        &self,
        found: io::Result<Vec<IpAddr>>,
        is_allowed: impl Fn(IpAddr) -> bool,
    ) {
        let now = Instant::now();
        self.state.send_modify(|state| {
            let begun = state.asked.take().unwrap_or(now);

            // After a failure, keep the old addresses and delay the next query.
            let found = match found {
                Ok(found) => found,
                Err(error) => {
                    state.due = Some(now + MIN_PAUSE.max((now - begun) * 4));
                    state.failures += u32::from(state.answered.is_some());

                    if dns::system::is_unknown_name(&error) && state.answered.is_some() {
                        self.count_unknown_answer();
                    } else if dns::system::may_be_unknown_name(&error) && state.answered.is_some() {
                        // Such a response makes the name a last resort, but never removes it.
                        self.unknown_answers.fetch_max(1, Relaxed);
                    }
                    return;
                }
            };

            self.unknown_answers.store(0, Relaxed);
            state.failures = 0;

            // Split the allowed addresses into replicas and fallbacks, preferring IPv4.
            let allowed: BTreeSet<_> = found.iter().copied().filter(|ip| is_allowed(*ip)).collect();
            let has_ipv4 = allowed.iter().any(IpAddr::is_ipv4);
            let replicas: Vec<_>;
            (replicas, state.fallbacks) = allowed.iter().partition(|ip| ip.is_ipv4() == has_ipv4);
            state.working.retain(|ip| allowed.contains(ip));

            state.found = found;
            state.answered = Some(now);
            state.due = Some(begun + MIN_PAUSE);

            // Announce a change of the replicas.
            if *state.replicas != replicas {
                state.replicas = replicas.into();
                self.changes.changed.locked().insert(self.key.clone());
                self.changes.notify.notify_one();
            }
        });
    }

    fn count_unknown_answer(&self) {
        if self.is_removed() {
            return;
        }

        self.unknown_answers.fetch_add(1, Relaxed);
        if self.is_removed() {
            tracing::warn!(
                name = &*self.key.0,
                "target host name no longer resolves; only targets with verified TLS still use its \
                 last known addresses"
            );
        }
    }
}

impl State {
    /// Returns the IPv6 fallback address of a replica, unless another replica proves that IPv4
    /// works.
    fn fallback(&self, replica: IpAddr) -> Option<IpAddr> {
        let rank = self.replicas.binary_search(&replica).ok()?;
        let fallback = self.fallbacks[rank.checked_rem(self.fallbacks.len())?];
        self.working.iter().all(|ip| *ip == replica).then_some(fallback)
    }
}

impl Replica {
    pub(crate) fn new(name: Arc<TargetName>, ip: Option<IpAddr>) -> Arc<Replica> {
        Arc::new(Replica { name, ip, avoided: Mutex::default() })
    }

    /// Whether the name still resolves to this replica.
    pub(crate) fn is_current(&self) -> bool {
        let replicas = &self.name.state.borrow().replicas;
        self.ip.map_or(replicas.is_empty(), |ip| replicas.binary_search(&ip).is_ok())
    }

    /// Returns the addresses to try, in order. If the replica has left DNS since the request chose
    /// it, the name's current addresses are used instead.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let state = &*self.name.state.borrow();
        let mut addresses = match self.ip.map(|ip| (ip, state.replicas.binary_search(&ip))) {
            Some((ip, Ok(_))) => [Some(ip), state.fallback(ip)].into_iter().flatten().collect(),
            Some((_, Err(rank))) => happy_eyeballs::order(&state.found, rank),
            None => happy_eyeballs::order(&state.found, 0),
        };

        if state.replicas.len() == 1 {
            // With a single replica both addresses belong to one host, so the resolver's preference
            // applies (RFC 6724).
            addresses.sort_by_key(|ip| ip.is_ipv4() != state.found[0].is_ipv4());
        }

        if let Some((avoided, _)) = self.avoided.locked().filter(|it| Instant::now() < it.1) {
            addresses.sort_by_key(|ip| *ip == avoided);
        }
        addresses
    }

    /// Whether `ip` is still this replica's fallback address.
    pub(super) fn falls_back_to(&self, ip: IpAddr) -> bool {
        self.ip.is_some_and(|own| self.name.state.borrow().fallback(own) == Some(ip))
    }

    /// Records whether `ip` has accepted a connection. After a failure, later connections try that
    /// address last.
    pub(super) fn connected(&self, ip: IpAddr, is_accepted: bool) {
        if !is_accepted {
            *self.avoided.locked() = Some((ip, Instant::now() + AVOID_DURATION));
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
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// A name is removed after this many answers that it does not exist, so that one wrong answer fails
/// no request.
const UNKNOWN_ANSWERS_UNTIL_REMOVED: u8 = 2;
/// The minimum time between any query for a name and its next periodic refresh.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// How long an address is tried last after connecting to it has failed.
const AVOID_DURATION: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
    }

    fn resolved(found: &str) -> Arc<TargetName> {
        let name = TargetName::new(("shop.test".into(), 80), Arc::default());
        name.finish_query(Ok(ips(found)), |ip| !ip.is_loopback());
        name
    }

    fn replica(name: &Arc<TargetName>, ip: &str) -> Arc<Replica> {
        Replica::new(name.clone(), ip.parse().ok())
    }

    #[test]
    fn replicas_are_allowed_addresses_of_one_ip_family() {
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
    async fn dual_stack_host_falls_back_to_other_address() {
        let name = resolved("fd00::1 192.0.2.1");
        let host = replica(&name, "192.0.2.1");
        assert_eq!(host.addresses(), ips("fd00::1 192.0.2.1"));
        host.connected(ips("fd00::1")[0], false);
        host.connected(ips("192.0.2.1")[0], true);
        assert_eq!(host.addresses(), ips("192.0.2.1 fd00::1"));
        tokio::time::advance(AVOID_DURATION).await;
        assert_eq!(host.addresses(), ips("fd00::1 192.0.2.1"));
    }

    #[test]
    fn replica_falls_back_to_ipv6_only_while_ipv4_is_down() {
        let name = resolved("fd00::2 fd00::1 192.0.2.2 192.0.2.1");
        let [first, second] = ["192.0.2.1", "192.0.2.2"].map(|ip| replica(&name, ip));
        assert_eq!(second.addresses(), ips("192.0.2.2 fd00::2"));
        first.connected(ips("192.0.2.1")[0], true);
        assert_eq!(second.addresses(), ips("192.0.2.2"), "fd00::2 may be the first host");
        first.connected(ips("192.0.2.1")[0], false);
        assert!(second.falls_back_to(ips("fd00::2")[0]));
        name.finish_query(Ok(ips("fd00::3 fd00::1 192.0.2.2 192.0.2.1")), |_| true);
        assert!(!second.falls_back_to(ips("fd00::2")[0]));
    }

    #[test]
    fn address_removed_from_dns_is_not_used() {
        let name = resolved("192.0.2.1 192.0.2.2");
        let first = replica(&name, "192.0.2.1");
        assert!(first.is_current() && first.addresses() == ips("192.0.2.1"));
        name.finish_query(Ok(ips("192.0.2.2")), |_| true);
        assert!(!first.is_current() && first.addresses() == ips("192.0.2.2"));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_dns_failure_keeps_replicas_and_delays_next_query() {
        let name = resolved("192.0.2.1 192.0.2.2");
        assert_eq!(name.changes.take().len(), 1);
        name.finish_query(Ok(ips("192.0.2.2 192.0.2.1")), |_| true);
        assert_eq!(name.claim_query(Instant::now()), None);
        tokio::time::advance(Duration::from_secs(10)).await;
        name.finish_query(Err(io::ErrorKind::TimedOut.into()), |_| true);
        assert!(name.changes.take().is_empty() && name.replicas().len() == 2 && !name.is_gone());
        assert!(!name.is_lost(), "one failure may be a lost packet");
        let pause = name.next_query().unwrap() - Instant::now();
        assert!((40..45).contains(&pause.as_secs()), "{pause:?}");
        name.finish_query(Err(io::ErrorKind::TimedOut.into()), |_| true);
        assert!(name.is_lost() && !name.is_gone());
    }
}
