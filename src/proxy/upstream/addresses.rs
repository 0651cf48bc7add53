//! The addresses of one host name in a traffic thread: the order in which to try them, when to
//! resolve the name again, and which connections use an address that the name no longer has.
//!
//! Sends no queries and reads no clock. While connections to a name exist it is resolved every 10
//! s, and every 5 s once a response lacks an address that is in use. That address counts as removed
//! when all responses during `ABSENT` lack it, at least four in a row:
//!
//! - Connections follow a changed DNS record within 25 s.
//! - A resolver that returns one of up to four addresses in turn, or any 8 of 20, usually repeats
//!   an address within that time, and its connections stay. Where an address is absent for longer
//!   (more addresses, or a cache that keeps each response) rotation cannot be distinguished from
//!   removal, and its connections are replaced: after 15 s at the soonest, so that the cost is
//!   small.
//! - A failed query does not affect any address.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::transport::node_identity::OwnCertificate;
use crate::upstream::happy_eyeballs;
use crate::upstream::known_addresses::KnownAddress;

/// The addresses of one host name.
pub(crate) struct Addresses {
    /// The last successful response, and its time.
    response: Option<(Instant, Vec<IpAddr>)>,
    /// The addresses that connections use.
    in_use: Vec<Rc<InUse>>,
    /// Addresses to which connecting failed, and until when they are tried last.
    failing: Vec<(IpAddr, Instant)>,
    /// Incremented with each connection, for round-robin distribution.
    turn: usize,
    /// When to resolve the name again, if there are connections.
    due: Option<Instant>,
}

/// An address that connections use.
struct InUse {
    ip: IpAddr,
    /// Since when all responses lack it.
    absent: Cell<Option<Instant>>,
    removed: Cell<bool>,
}

/// The address that a connection uses, held as long as the connection exists; empty for an IP
/// literal.
#[derive(Clone, Default)]
pub(crate) struct Remote {
    /// As the name has it, for all targets with this name.
    in_use: Option<Rc<InUse>>,
    /// Its health as an address of the target.
    pub(crate) known: Option<Arc<KnownAddress>>,
    /// Whether it is a node that passes requests on, and tells its own failures from those of targets.
    pub(crate) is_relay: bool,
    /// The certificate that this node has shown, if the connection leads to a relay.
    pub(crate) own_certificate: Option<OwnCertificate>,
}

impl Remote {
    /// Whether the connection should get no new requests.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_removed() || self.own_certificate.as_ref().is_some_and(OwnCertificate::is_renewed)
    }

    /// Whether the target's name no longer has this address.
    fn is_removed(&self) -> bool {
        self.in_use.as_ref().is_some_and(|address| address.removed.get())
    }
}

impl Addresses {
    /// An unresolved name. `turn` differs between threads, so that they do not all connect to the
    /// same address first.
    pub(crate) fn new(turn: usize) -> Addresses {
        Addresses { response: None, in_use: Vec::new(), failing: Vec::new(), turn, due: None }
    }

    /// Whether there is a response younger than this.
    pub(crate) fn is_younger(&self, than: Duration, now: Instant) -> bool {
        self.response.as_ref().is_some_and(|(at, _)| now.duration_since(*at) < than)
    }

    /// Whether the name was ever resolved.
    pub(crate) fn is_known(&self) -> bool {
        self.response.is_some()
    }

    /// Records the response to a query that began at `begun`.
    pub(crate) fn found(&mut self, addresses: Vec<IpAddr>, begun: Instant, now: Instant) {
        self.in_use.retain(|address| Rc::strong_count(address) > 1);
        let mut complete = true;
        for address in &self.in_use {
            if addresses.contains(&address.ip) {
                address.absent.set(None);
                address.removed.set(false);
            } else {
                let since = address.absent.get().unwrap_or(now);
                address.absent.set(Some(since));
                address.removed.set(now.duration_since(since) >= ABSENT);
                complete = false;
            }
        }
        self.response = Some((now, addresses));
        self.due = Some(begun + if complete { REFRESH } else { RECHECK });
    }

    /// Records a failed query. A slow failure is likely to repeat: a name may use a fifth of the
    /// time of one resolver thread.
    pub(crate) fn not_found(&mut self, begun: Instant, now: Instant) {
        let took = now.duration_since(begun);
        self.due = Some(now + REFRESH.max(took * 4));
    }

    /// Whether connections use any of the addresses.
    pub(crate) fn is_in_use(&self) -> bool {
        self.in_use.iter().any(|address| Rc::strong_count(address) > 1)
    }

    /// Whether to resolve the name again for its connections.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.is_in_use() && self.due.is_none_or(|due| due <= now)
    }

    /// Records a connection to this address.
    pub(crate) fn connected(&mut self, ip: IpAddr, now: Instant) -> Remote {
        self.failing.retain(|(other, _)| *other != ip);
        if let Some(address) = self.in_use.iter().find(|address| address.ip == ip) {
            return Remote { in_use: Some(address.clone()), ..Remote::default() };
        }
        // The connection may have begun before the last response.
        let absent = self.response.as_ref().is_some_and(|(_, newest)| !newest.contains(&ip));
        let absent = Cell::new(absent.then_some(now));
        if absent.get().is_some() {
            self.due = Some(now + RECHECK);
        }
        let address = Rc::new(InUse { ip, absent, removed: Cell::new(false) });
        self.in_use.push(address.clone());
        Remote { in_use: Some(address), ..Remote::default() }
    }

    /// Records that connecting to this address has failed, or takes long.
    pub(crate) fn failed(&mut self, ip: IpAddr, now: Instant) {
        self.failing.retain(|(other, until)| *other != ip && *until > now);
        self.failing.push((ip, now + FAILING));
    }

    /// The addresses in the order in which the next connection tries them; those to which
    /// connecting failed recently come last.
    pub(crate) fn in_turn(&mut self, now: Instant) -> Vec<IpAddr> {
        let Some((_, addresses)) = &self.response else { return Vec::new() };
        let mut ordered = happy_eyeballs::order(addresses, self.turn);
        self.turn = self.turn.wrapping_add(1);
        self.failing.retain(|(_, until)| *until > now);
        if !self.failing.is_empty() {
            ordered.sort_by_key(|ip| self.failing.iter().any(|(other, _)| other == ip));
        }
        ordered
    }
}

/// How often a name with connections is resolved; the pool checks `is_due` every 5 s.
const REFRESH: Duration = Duration::from_secs(9);
/// The same while responses lack an address in use.
const RECHECK: Duration = Duration::from_secs(4);
/// How long responses lack an address before it counts as removed.
const ABSENT: Duration = Duration::from_secs(12);
/// How long an address is tried last after connecting to it has failed.
const FAILING: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    /// Resolves the name for so many seconds as the pool does; returns after how many seconds the
    /// connection's address counted as removed, if it did.
    fn followed(
        addresses: &mut Addresses,
        remote: &Remote,
        begun: Instant,
        seconds: u32,
        mut answer: impl FnMut(u32) -> Option<Vec<IpAddr>>,
    ) -> Option<u32> {
        let mut asked = 0;
        for at in (5..=seconds).step_by(5) {
            let now = begun + SECOND * at;
            if addresses.is_due(now) {
                match answer(asked) {
                    Some(found) => addresses.found(found, now, now),
                    None => addresses.not_found(now, now),
                }
                asked += 1;
            }
            if remote.is_removed() {
                return Some(at);
            }
        }
        assert!(asked >= seconds / 10, "{asked} look-ups in {seconds} s");
        None
    }

    fn connected(answer: &[IpAddr]) -> (Addresses, Remote, Instant) {
        let now = Instant::now();
        let mut addresses = Addresses::new(0);
        addresses.found(answer.to_vec(), now, now);
        let remote = addresses.connected(answer[0], now);
        (addresses, remote, now)
    }

    #[test]
    fn a_removed_address_gets_no_requests_after_30_seconds() {
        let (mut addresses, remote, begun) = connected(&[ip(1)]);
        let moved = followed(&mut addresses, &remote, begun, 60, |_| Some(vec![ip(2)]));
        assert_eq!(moved, Some(25));
        // Also if the connection began with an outdated response.
        let (mut addresses, _, begun) = connected(&[ip(2)]);
        let late = addresses.connected(ip(1), begun);
        let moved = followed(&mut addresses, &late, begun, 60, |_| Some(vec![ip(2)]));
        assert!(moved.is_some_and(|after| after <= 20), "{moved:?}");
        assert_eq!(addresses.in_turn(begun), [ip(2)]);
    }

    #[test]
    fn an_address_that_comes_back_is_used_again() {
        let (mut addresses, remote, begun) = connected(&[ip(1)]);
        followed(&mut addresses, &remote, begun, 60, |_| Some(vec![ip(2)])).unwrap();
        let now = begun + SECOND * 60;
        addresses.found(vec![ip(1)], now, now);
        assert!(!remote.is_removed());
    }

    #[test]
    fn connections_stay_while_answers_rotate() {
        for of in 2..=4 {
            let (mut addresses, remote, begun) = connected(&[ip(0)]);
            let rotating = |asked: u32| Some(vec![ip((asked + 1) as u8 % of)]);
            assert_eq!(followed(&mut addresses, &remote, begun, 600, rotating), None, "1 of {of}");
        }
        let (mut addresses, remote, begun) = connected(&[ip(0)]);
        let subset =
            |asked: u32| Some((0..8).map(|n| ip((asked * 8 + 8 + n) as u8 % 20)).collect());
        assert_eq!(followed(&mut addresses, &remote, begun, 600, subset), None, "8 of 20");
    }

    #[test]
    fn a_failing_resolver_closes_no_connections() {
        let (mut addresses, remote, begun) = connected(&[ip(1)]);
        assert_eq!(followed(&mut addresses, &remote, begun, 3_600, |_| None), None);
        let now = begun + SECOND * 3_600;
        addresses.found(vec![ip(2)], now, now);
        assert!(!remote.is_removed(), "a single response may be part of a rotation");
        let begun = now - SECOND * 100;
        addresses.not_found(begun, now);
        assert!(!addresses.is_due(now + SECOND * 399), "a slow failure delays other names");
        assert!(addresses.is_due(now + SECOND * 400));
    }

    #[test]
    fn a_name_without_connections_is_not_resolved_again() {
        let (mut addresses, remote, begun) = connected(&[ip(1)]);
        let later = begun + SECOND * 60;
        assert!(addresses.is_due(later));
        drop(remote);
        assert!(!addresses.is_due(later));
        addresses.found(vec![ip(1)], later, later);
        assert!(addresses.in_use.is_empty());
    }

    #[test]
    fn an_address_that_failed_is_tried_last_for_a_while() {
        let (mut addresses, _, now) = connected(&[ip(1), ip(2)]);
        addresses.failed(ip(1), now);
        for _ in 0..4 {
            assert_eq!(addresses.in_turn(now), [ip(2), ip(1)]);
        }
        addresses.connected(ip(1), now);
        assert_eq!(addresses.in_turn(now), [ip(1), ip(2)], "it works again");
        addresses.failed(ip(1), now);
        assert_eq!(addresses.in_turn(now + FAILING), [ip(2), ip(1)], "its turn");
        assert_eq!(addresses.in_turn(now + FAILING), [ip(1), ip(2)]);
    }
}
