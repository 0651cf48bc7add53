//! How often unverified addresses are asked: those that peers named and that never answered.
//!
//! Peers can name any address, and many peers the same one: without a limit they could turn a fleet
//! against somebody else's server. Decides; asks nobody. Invariants: an address is asked again only
//! after a wait that doubles, all of them together at most `BURST` times and then at a pace, and a
//! peer can name `limits::NEW_ADDRESSES_PER_LIST` of them at once. Every map is bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::ids::PeerAddr;
use tradewind_model::limits;
use tradewind_model::moment::Moment;

use super::super::times::TIMES;

/// Unverified addresses, and the peers that named them.
#[derive(Default)]
pub(super) struct UnverifiedAddresses {
    /// When each may name another one, at its pace.
    sources: BTreeMap<PeerAddr, Moment>,
    addresses: BTreeMap<PeerAddr, Unverified>,
    answered: BTreeSet<PeerAddr>,
    asked: Moment,
}

#[derive(Clone, Copy)]
struct Unverified {
    asked: u32,
    last: Moment,
    not_before: Moment,
}

impl UnverifiedAddresses {
    /// Whether an address that `source` names shall be remembered.
    pub(super) fn may_learn(&mut self, source: PeerAddr, named: PeerAddr, now: Moment) -> bool {
        if self.must_wait(named, now) {
            return false;
        }
        make_room(&mut self.sources, source, |spent| *spent);
        let spent = self.sources.entry(source).or_default();
        take(spent, now, limits::NEW_ADDRESSES_PER_LIST as u32, TIMES.name_address)
    }

    /// Whether this address is unverified and was asked a short time ago.
    pub(super) fn must_wait(&self, address: PeerAddr, now: Moment) -> bool {
        !self.answered.contains(&address)
            && self.addresses.get(&address).is_some_and(|held| now < held.not_before)
    }

    /// Whether it may be asked now; then it counts as asked.
    pub(super) fn may_ask(&mut self, address: PeerAddr, now: Moment) -> bool {
        if self.answered.contains(&address) {
            return true;
        }
        if self.must_wait(address, now) || !take(&mut self.asked, now, BURST, TIMES.ask_another) {
            return false;
        }
        make_room(&mut self.addresses, address, |held| held.not_before);
        let known = self.addresses.get(&address).map_or(0, |held| held.asked);
        let wait = TIMES.ask_unverified.0 * 2u32.pow(known.min(16));
        let not_before = now + wait.min(TIMES.ask_unverified.1);
        let asked = known.saturating_add(1);
        self.addresses.insert(address, Unverified { asked, last: now, not_before });
        true
    }

    /// Whether what it announced may be pulled from it: part of the same question as the digest
    /// before it, or one of its own.
    pub(super) fn may_pull(&mut self, address: PeerAddr, now: Moment) -> bool {
        let just_asked = self.addresses.get(&address).is_some_and(|held| held.last == now);
        just_asked || self.may_ask(address, now)
    }

    /// It answered as a peer does.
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

/// Counts one more, if it fits into `most` in one go and then one per `every`. `spent` is when all
/// those before are made up for.
fn take(spent: &mut Moment, now: Moment, most: u32, every: Duration) -> bool {
    let next = (*spent).max(now) + every;
    let room = next.since(now) <= every * most;
    if room {
        *spent = next;
    }
    room
}

/// Makes room for one more, in place of the one with the least moment.
fn make_room<V>(held: &mut BTreeMap<PeerAddr, V>, new: PeerAddr, moment: fn(&V) -> Moment) {
    if held.len() >= limits::UNVERIFIED_ADDRESSES && !held.contains_key(&new) {
        let least = held.iter().min_by_key(|(_, value)| moment(value)).map(|(at, _)| *at);
        least.map(|least| held.remove(&least));
    }
}

/// Addresses asked in one go: a node that has just started looks around.
const BURST: u32 = 32;

#[cfg(test)]
#[path = "../tests/unverified_addresses.rs"]
mod tests;
