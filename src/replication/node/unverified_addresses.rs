//! Rate-limits requests to unverified addresses, which peers have listed but which have never
//! answered.
//!
//! Peers can list any address, and many can list the same one. Without limits, they could direct
//! the whole fleet at a third party's server. Invariants:
//!
//! - The wait between two requests to one address doubles each time.
//! - All addresses together receive a limited burst of requests, and then a fixed rate.
//! - One peer can introduce at most `limits::NEW_ADDRESSES_PER_LIST` addresses at once.
//! - Every map is bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::backoff::Backoff;
use tradewind_model::ids::PeerAddr;
use tradewind_model::limits;
use tradewind_model::moment::Moment;

use super::super::times::TIMES;

/// The burst of requests to unverified addresses, which lets a new node explore quickly.
const REQUEST_BURST: u32 = 32;

/// Unverified addresses, and the peers that named them.
#[derive(Default)]
pub(super) struct UnverifiedAddresses {
    /// For each peer, when its token bucket for introducing addresses is full again.
    sources: BTreeMap<PeerAddr, Moment>,
    addresses: BTreeMap<PeerAddr, Unverified>,
    answered: BTreeSet<PeerAddr>,
    /// When the token bucket for requests to all unverified addresses is full again.
    asked: Moment,
}

#[derive(Clone, Copy)]
struct Unverified {
    asked: u32,
    last: Moment,
    not_before: Moment,
}

impl UnverifiedAddresses {
    /// Whether the address `named`, which `source` has listed, may become a candidate. If so, it is
    /// charged to the rate limit of `source`.
    pub(super) fn may_learn(&mut self, source: PeerAddr, named: PeerAddr, now: Moment) -> bool {
        if self.must_wait(named, now) {
            return false;
        }

        make_room(&mut self.sources, source, |spent| *spent);
        let spent = self.sources.entry(source).or_default();
        take_token(spent, now, limits::NEW_ADDRESSES_PER_LIST as u32, TIMES.name_address)
    }

    /// Whether this address is unverified and was asked a short time ago.
    pub(super) fn must_wait(&self, address: PeerAddr, now: Moment) -> bool {
        !self.answered.contains(&address)
            && self.addresses.get(&address).is_some_and(|held| now < held.not_before)
    }

    /// Whether a request may be sent to `address` now. If so, the request is recorded.
    pub(super) fn may_ask(&mut self, address: PeerAddr, now: Moment) -> bool {
        if self.answered.contains(&address) {
            return true;
        }
        if self.must_wait(address, now)
            || !take_token(&mut self.asked, now, REQUEST_BURST, TIMES.ask_another)
        {
            return false;
        }

        make_room(&mut self.addresses, address, |held| held.not_before);
        let known = self.addresses.get(&address).map_or(0, |held| held.asked);
        let (first, longest) = TIMES.ask_unverified;
        let not_before = now + Backoff::new(first, longest).pause(known);
        let asked = known.saturating_add(1);
        self.addresses.insert(address, Unverified { asked, last: now, not_before });
        true
    }

    /// Whether this node may pull from `address` now. A pull at the same moment as the last request
    /// is part of that request, and any other pull is charged separately.
    pub(super) fn may_pull(&mut self, address: PeerAddr, now: Moment) -> bool {
        let just_asked = self.addresses.get(&address).is_some_and(|held| held.last == now);
        just_asked || self.may_ask(address, now)
    }

    /// Marks an address as verified, because it has answered like a peer.
    pub(super) fn answered(&mut self, address: PeerAddr) {
        if self.answered.contains(&address) {
            return;
        }

        self.addresses.remove(&address);
        if self.answered.len() >= limits::UNVERIFIED_ADDRESSES {
            self.answered.pop_first();
        }
        self.answered.insert(address);
    }
}

/// Takes a token from a bucket that holds `most` tokens and gains one per `every`. Returns `false`
/// if the bucket is empty. `spent` is the time at which it is full again.
fn take_token(spent: &mut Moment, now: Moment, most: u32, every: Duration) -> bool {
    let next = (*spent).max(now) + every;
    let room = next.since(now) <= every * most;
    if room {
        *spent = next;
    }
    room
}

/// Evicts the entry with the earliest `moment`, if the map has no room for `new`.
fn make_room<V>(held: &mut BTreeMap<PeerAddr, V>, new: PeerAddr, moment: fn(&V) -> Moment) {
    if held.len() >= limits::UNVERIFIED_ADDRESSES && !held.contains_key(&new) {
        let least = held.iter().min_by_key(|(_, value)| moment(value)).map(|(at, _)| *at);
        if let Some(address) = least {
            held.remove(&address);
        }
    }
}

#[cfg(test)]
#[path = "../tests/unverified_addresses.rs"]
mod tests;
