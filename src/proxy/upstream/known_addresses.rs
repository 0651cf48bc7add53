//! The addresses behind a target's name, each with its own health, shared by all traffic threads.
//!
//! A target is the unit for weights, policies and metrics. Its requests avoid an address that fails
//! while another one serves them; the target itself is ejected once all of them fail. The address of
//! a target without a name needs no entry.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use arc_swap::ArcSwap;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::AddressLatency;
use tradewind_routing::balance::{Selector, Standing, TargetCell};

/// The addresses of one target.
#[derive(Debug, Default)]
pub(crate) struct KnownAddresses {
    all: ArcSwap<Vec<Arc<KnownAddress>>>,
    are_several: AtomicBool,
    /// When the name was resolved for a connection last.
    resolved_at: AtomicU64,
    /// What their latencies are compared with.
    pub(crate) selector: Selector,
}

/// One address of a target.
#[derive(Debug)]
pub(crate) struct KnownAddress {
    pub(crate) ip: IpAddr,
    pub(crate) cell: TargetCell,
    /// Active health checks that fail at this address.
    failing_checks: AtomicU32,
    /// When a response of the resolver had it last.
    seen_at: AtomicU64,
}

/// Says, until it is dropped, that an active health check fails at an address.
#[derive(Debug)]
pub(crate) struct FailingCheck(Arc<KnownAddress>);

impl KnownAddresses {
    /// The name was resolved to these addresses.
    pub(crate) fn resolved(&self, found: &[SocketAddr], now: Moment) {
        let at = now.as_nanos();
        let has = |known: &[Arc<KnownAddress>], ip| known.iter().any(|known| known.ip == ip);
        let all = self.all.load();
        let is_new = found.iter().any(|address| !has(&all, address.ip()));
        if is_new || all.iter().any(|known| known.is_forgotten(now)) {
            self.all.rcu(|all| {
                let kept = all.iter().filter(|known| !known.is_forgotten(now));
                let mut next: Vec<Arc<KnownAddress>> = kept.cloned().collect();
                for address in found {
                    if !has(&next, address.ip()) {
                        next.push(Arc::new(KnownAddress::new(address.ip(), at)));
                    }
                }
                next
            });
        }
        let all = self.all.load();
        self.are_several.store(all.len() > 1, Relaxed);
        for known in all.iter() {
            if found.iter().any(|address| address.ip() == known.ip) {
                known.seen_at.store(at, Relaxed);
            }
        }
        self.resolved_at.store(at, Relaxed);
    }

    /// Whether there is more than one; few targets have any.
    pub(crate) fn are_several(&self) -> bool {
        self.are_several.load(Relaxed)
    }

    /// The entry of an address that was resolved.
    pub(crate) fn find(&self, ip: IpAddr) -> Option<Arc<KnownAddress>> {
        self.all.load().iter().find(|known| known.ip == ip).cloned()
    }

    /// Puts addresses that fail behind the others.
    pub(crate) fn order(&self, found: &mut [SocketAddr], now: Moment) {
        if found.len() > 1 {
            let all = self.all.load();
            let is_out = |ip| all.iter().any(|known| known.ip == ip && known.is_out(now));
            found.sort_by_key(|address| is_out(address.ip()));
        }
    }

    /// Whether requests avoid this address: it fails, and another one does not.
    pub(crate) fn leave_out(&self, address: &KnownAddress, now: Moment) -> bool {
        let serves = |other: &Arc<KnownAddress>| other.ip != address.ip && !other.is_out(now);
        address.is_out(now) && self.all.load().iter().any(|it| self.is_current(it) && serves(it))
    }

    /// Whether the target stays in service after a failure of one address: others have not failed.
    /// Of many addresses, as many as the failures that eject a target are evidence enough.
    pub(crate) fn spare_target(&self, consecutive: u32, now: Moment) -> bool {
        let all = self.all.load();
        let (mut count, mut failing) = (0, 0);
        for known in all.iter().filter(|known| self.is_current(known)) {
            count += 1;
            failing += u32::from(known.is_out(now) || known.cell.is_failing());
        }
        failing < consecutive.min(count)
    }

    /// All of them, where there are several.
    pub(crate) fn several(&self) -> Vec<Arc<KnownAddress>> {
        if !self.are_several() {
            return Vec::new();
        }
        let all = self.all.load();
        let current: Vec<_> = all.iter().filter(|known| self.is_current(known)).cloned().collect();
        if current.len() > 1 { current } else { Vec::new() }
    }

    /// How each stands, where they differ: one of them is out of service, or much slower.
    pub(crate) fn differences(&self, now: Moment) -> Vec<AddressLatency> {
        let row = |known: Arc<KnownAddress>| AddressLatency {
            address: known.ip,
            state: known.standing(now).as_str(),
            latency_ms: known.cell.readings(now).map(|readings| readings.latency_ms),
        };
        let rows: Vec<AddressLatency> = self.several().into_iter().map(row).collect();
        let is_out = |row: &AddressLatency| !matches!(row.state, "ready" | "unknown");
        let latencies = || rows.iter().filter_map(|row| row.latency_ms);
        let fastest = latencies().fold(f64::INFINITY, f64::min);
        let differ = rows.iter().any(is_out) || latencies().any(|ms| ms > 2.0 * fastest + 1.0);
        if differ { rows } else { Vec::new() }
    }

    /// Whether the name still has it, as far as is known: the last response did, or connections use
    /// it, since some resolvers return a part of the addresses each time.
    fn is_current(&self, known: &Arc<KnownAddress>) -> bool {
        known.seen_at.load(Relaxed) == self.resolved_at.load(Relaxed)
            || Arc::strong_count(known) > 1
    }
}

impl KnownAddress {
    fn new(ip: IpAddr, seen_at: u64) -> KnownAddress {
        KnownAddress {
            ip,
            cell: TargetCell::new(None),
            failing_checks: AtomicU32::new(0),
            seen_at: AtomicU64::new(seen_at),
        }
    }

    /// Whether it gets no request now unless all others fail, too.
    pub(crate) fn is_out(&self, now: Moment) -> bool {
        self.failing_checks.load(Relaxed) > 0
            || match self.cell.standing(now) {
                Standing::Ejected | Standing::Down => true,
                Standing::HalfOpen => self.cell.in_flight() > 0,
                Standing::Ready | Standing::Unknown => false,
            }
    }

    /// Whether `is_out` may be true at some time: cheaper, and false for most.
    pub(crate) fn has_failed(&self) -> bool {
        self.failing_checks.load(Relaxed) > 0 || self.cell.was_ejected()
    }

    /// How it stands: as a target of its own would.
    pub(crate) fn standing(&self, now: Moment) -> Standing {
        let down = self.failing_checks.load(Relaxed) > 0;
        if down { Standing::Down } else { self.cell.standing(now) }
    }

    fn is_forgotten(self: &Arc<Self>, now: Moment) -> bool {
        let seen = Moment::from_nanos(self.seen_at.load(Relaxed));
        Arc::strong_count(self) == 1 && now.since(seen) > KEPT
    }
}

impl FailingCheck {
    pub(crate) fn of(address: Arc<KnownAddress>) -> FailingCheck {
        address.failing_checks.fetch_add(1, Relaxed);
        FailingCheck(address)
    }
}

impl Drop for FailingCheck {
    fn drop(&mut self) {
        self.0.failing_checks.fetch_sub(1, Relaxed);
    }
}

/// How long an address is remembered that no response has had.
const KEPT: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use tradewind_model::reports::outcome::{Fault, RequestOutcome};
    use tradewind_model::rule::Outlier;

    use super::*;

    fn at(last: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last], 80))
    }

    fn fail(known: &KnownAddresses, address: &KnownAddress, times: u32, now: Moment) {
        for _ in 0..times {
            let outcome = RequestOutcome::Failed(Fault::NoResponse);
            let attempt = address.cell.begin_at_address(now);
            let outlier = Outlier::default();
            address.cell.end(attempt, now, outcome, &known.selector, &outlier, 0.5);
        }
    }

    #[test]
    fn a_failing_address_is_avoided_while_another_one_serves() {
        let (known, now) = (KnownAddresses::default(), Moment::START + KEPT);
        let consecutive = Outlier::default().consecutive;
        known.resolved(&[at(1), at(2), at(3)], now);
        let all = known.several();
        fail(&known, &all[0], consecutive, now);
        assert!(known.leave_out(&all[0], now) && !known.leave_out(&all[1], now));
        assert!(known.spare_target(consecutive, now));
        let mut order = vec![at(1), at(2), at(3)];
        known.order(&mut order, now);
        assert_eq!(order, [at(2), at(3), at(1)]);
        let states: Vec<_> = known.differences(now).into_iter().map(|row| row.state).collect();
        assert_eq!(states, ["ejected", "unknown", "unknown"]);
        for other in &all[1..] {
            fail(&known, other, consecutive, now);
        }
        assert!(all.iter().all(|address| !known.leave_out(address, now)), "there is no other");
        assert!(!known.spare_target(consecutive, now));
    }

    #[test]
    fn of_many_addresses_a_few_are_evidence_against_the_target() {
        let (known, now) = (KnownAddresses::default(), Moment::START + KEPT);
        known.resolved(&(1..=16).map(at).collect::<Vec<_>>(), now);
        for (failing, address) in known.several().iter().take(5).enumerate() {
            assert!(known.spare_target(5, now), "{failing}");
            fail(&known, address, 1, now);
        }
        assert!(!known.spare_target(5, now));
    }

    #[test]
    fn an_address_that_the_name_has_no_more_serves_nobody() {
        let (known, now) = (KnownAddresses::default(), Moment::START + KEPT);
        known.resolved(&[at(1), at(2)], now);
        let used = known.find(at(1).ip()).unwrap();
        let later = now + Duration::from_secs(1);
        known.resolved(&[at(3)], later);
        assert_eq!(known.several().len(), 2, "a connection uses the first");
        drop(used);
        assert!(known.several().is_empty());
        let last = known.find(at(3).ip()).unwrap();
        fail(&known, &last, 5, later);
        assert!(!known.leave_out(&last, later) && !known.spare_target(5, later));
        known.resolved(&[at(3)], later + KEPT);
        assert!(known.find(at(1).ip()).is_none(), "forgotten");
    }

    #[test]
    fn a_check_that_fails_counts_until_it_is_gone() {
        let (known, now) = (KnownAddresses::default(), Moment::START + KEPT);
        known.resolved(&[at(1), at(2)], now);
        let first = known.find(at(1).ip()).unwrap();
        let failing = FailingCheck::of(first.clone());
        assert!(known.leave_out(&first, now) && first.standing(now) == Standing::Down);
        drop(failing);
        assert!(!known.leave_out(&first, now));
    }
}
