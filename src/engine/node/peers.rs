//! What each peer is known to hold, the digests to it and the pulls from it.
//!
//! Bookkeeping only: what is held is `replica`'s, whom there is to talk to is
//! `neighbourhood`'s. Invariants: one digest at a time to a peer, one ledger pull at a time in
//! all, and every request has a deadline.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{PeerAddr, RuleId};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::overrides::OverrideSummary;
use tradewind_model::limits;
use tradewind_model::moment::Moment;

use super::super::port::Ticket;
use super::super::times::TIMES;
use super::override_comparison::Comparison;

/// Peers and the requests to them.
#[derive(Default)]
pub(super) struct Peers {
    links: BTreeMap<PeerAddr, Link>,
    pulls: BTreeMap<Ticket, UnansweredPull>,
    /// Peers that a ledger pull was lost with, and until when they are not asked again.
    avoid: BTreeMap<PeerAddr, Moment>,
}

/// What is known of one neighbour's knowledge.
#[derive(Default)]
pub(super) struct Link {
    pub(super) known: Option<Position>,
    pub(super) overrides: Option<OverrideSummary>,
    /// It was found to belong to another cluster.
    pub(super) is_foreign: bool,
    /// The URL of the orchestrator that it follows, as far as it said.
    pub(super) orchestrator: String,
    /// Whether its stream brings it every change in time; none if its release does not say.
    pub(super) is_live: Option<bool>,
    /// Whether its release passes sightings on.
    pub(super) takes_sightings: bool,
    /// The number of the newest sighting that it was sent.
    pub(super) last_sighting: u64,
    pub(super) comparison: Comparison,
    in_flight: Option<Moment>,
    again: bool,
    pending: BTreeSet<RuleId>,
}

struct UnansweredPull {
    from: PeerAddr,
    /// None for the ledger.
    ids: Vec<RuleId>,
    until: Moment,
}

impl Peers {
    /// What is known of a peer; a new one takes the place of another when there are too many.
    pub(super) fn link(&mut self, peer: PeerAddr) -> &mut Link {
        if self.links.len() >= LINKS && !self.links.contains_key(&peer) {
            self.links.pop_first();
        }
        self.links.entry(peer).or_default()
    }

    /// The ledger and the overrides of a peer, as far as it said.
    pub(super) fn holds(&self, peer: PeerAddr) -> (Option<Position>, Option<OverrideSummary>) {
        self.links.get(&peer).map_or((None, None), |link| (link.known, link.overrides))
    }

    /// Whether a peer's own stream brings it every change in time, as far as it said.
    pub(super) fn has_stream(&self, peer: PeerAddr) -> bool {
        self.links.get(&peer).is_some_and(|link| link.is_live == Some(true))
    }

    /// The orchestrator of a peer that has a working stream.
    pub(super) fn followed_by(&self, peer: PeerAddr) -> Option<&str> {
        self.links.get(&peer).filter(|_| self.has_stream(peer)).map(|link| &link.orchestrator[..])
    }

    /// A peer that does not answer cannot be relied on to follow an orchestrator.
    pub(super) fn doubt(&mut self, peer: PeerAddr) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.is_live = link.is_live.map(|_| false);
        }
    }

    /// Everybody that said something, with where they stand.
    pub(super) fn peers(&self) -> impl Iterator<Item = (PeerAddr, Option<Position>)> {
        self.links.iter().map(|(peer, link)| (*peer, link.known))
    }

    pub(super) fn forget(&mut self, peer: PeerAddr) {
        self.links.remove(&peer);
    }

    /// Something is to be announced to a peer. Returns whether a digest may go now.
    pub(super) fn queue_digest(&mut self, peer: PeerAddr, ids: &[RuleId]) -> bool {
        let link = self.link(peer);
        if link.pending.len() + ids.len() <= limits::DIGEST_VERSIONS {
            link.pending.extend(ids.iter().cloned());
        }
        if link.in_flight.is_some() {
            link.again = true;
            return false;
        }
        true
    }

    /// A digest goes out: which rules it names.
    pub(super) fn begin_digest(&mut self, peer: PeerAddr, now: Moment) -> Vec<RuleId> {
        let link = self.link(peer);
        link.in_flight = Some(now);
        link.again = false;
        std::mem::take(&mut link.pending).into_iter().collect()
    }

    /// A digest was answered, or came to nothing. Returns whether another is to go at once.
    pub(super) fn end_digest(&mut self, peer: PeerAddr) -> bool {
        match self.links.get_mut(&peer) {
            Some(link) => {
                link.in_flight = None;
                std::mem::take(&mut link.again)
            }
            None => false,
        }
    }

    pub(super) fn pulls_ledger(&self) -> bool {
        self.pulls.values().any(|pull| pull.ids.is_empty())
    }

    /// Whether rules may be pulled now; which of them are not under way already.
    pub(super) fn may_pull_rules(&self, ids: &[RuleId]) -> Vec<RuleId> {
        if self.pulls.values().filter(|pull| !pull.ids.is_empty()).count() >= RULE_PULLS {
            return Vec::new();
        }
        let under_way = |id: &RuleId| self.pulls.values().any(|pull| pull.ids.contains(id));
        ids.iter().filter(|id| !under_way(id)).take(limits::PULL_RULES).cloned().collect()
    }

    /// A pull of these rules begins, or of the ledger where there are none.
    pub(super) fn begin_pull(
        &mut self,
        ticket: Ticket,
        from: PeerAddr,
        ids: Vec<RuleId>,
        until: Moment,
    ) {
        self.pulls.insert(ticket, UnansweredPull { from, ids, until });
    }

    /// A pull ended; whom it was from, if it was still awaited.
    pub(super) fn end_pull(&mut self, ticket: Ticket) -> Option<PeerAddr> {
        self.pulls.remove(&ticket).map(|pull| pull.from)
    }

    /// The next ledger pull shall go elsewhere.
    pub(super) fn avoid(&mut self, peer: PeerAddr, until: Moment) {
        if self.avoid.len() >= limits::NEIGHBOURS * 2 {
            self.avoid.pop_first();
        }
        self.avoid.insert(peer, until);
    }

    pub(super) fn is_avoided(&self, peer: PeerAddr, now: Moment) -> bool {
        self.avoid.get(&peer).is_some_and(|until| now < *until)
    }

    /// Gives up what has taken too long. Returns the peers that let a pull wait.
    pub(super) fn expire(&mut self, now: Moment) -> Vec<PeerAddr> {
        let mut slow = Vec::new();
        self.pulls.retain(|_, pull| {
            let late = now >= pull.until;
            slow.extend(late.then_some(pull.from));
            !late
        });
        for link in self.links.values_mut() {
            link.in_flight = link.in_flight.filter(|sent| now.since(*sent) < TIMES.digest_lost);
        }
        self.avoid.retain(|_, until| now < *until);
        slow
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        let digests = self.links.values().filter_map(|link| link.in_flight);
        let digests = digests.map(|sent| sent + TIMES.digest_lost);
        self.pulls.values().map(|pull| pull.until).chain(digests).min()
    }
}

/// Peers remembered: neighbours, and as many that only passed by.
const LINKS: usize = limits::NEIGHBOURS * 2;
/// Pulls of single rules at a time.
const RULE_PULLS: usize = 8;
