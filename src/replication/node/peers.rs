//! Tracks the state that each peer has reported, and the digests and pulls in flight.
//!
//! Announcements that come up while a digest is in flight are combined into the next digest. A peer
//! that fails a pull is avoided for a while, so that the retry goes elsewhere. The choice of
//! neighbours belongs to `neighbourhood`, and the node's own rules to `replica`.
//!
//! Invariants: at most one digest is in flight to each peer, at most one ledger pull is in flight
//! in total, and every request has a deadline.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{PeerAddr, RuleId};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::overrides::OverrideSummary;
use tradewind_model::limits;
use tradewind_model::moment::Moment;

use super::super::times::TIMES;
use super::override_comparison::OverrideComparison;
use crate::effects::Ticket;

/// The limit on tracked peers: all neighbours, and as many other peers.
const MAX_LINKS: usize = limits::NEIGHBOURS * 2;
/// The limit on concurrent pulls of single rules.
const MAX_RULE_PULLS: usize = 8;

/// The reported state of each peer, and the requests in flight.
#[derive(Default)]
pub(super) struct Peers {
    links: BTreeMap<PeerAddr, PeerLink>,
    pulls: BTreeMap<Ticket, UnansweredPull>,
    /// The peers that have failed a pull, each with the time until which it is avoided.
    avoid: BTreeMap<PeerAddr, Moment>,
}

/// The state that one peer has reported, and the digest that is queued for it.
#[derive(Default)]
pub(super) struct PeerLink {
    /// The position of the peer's ledger.
    pub(super) known: Option<Position>,
    pub(super) overrides: Option<OverrideSummary>,
    /// Whether the peer belongs to another cluster.
    pub(super) is_foreign: bool,
    /// The URL of the orchestrator that the peer last reported following.
    pub(super) orchestrator: String,
    /// Whether the peer's stream delivers every change in time. `None` before the peer's first
    /// digest or reply, and for a peer that implements only the minimal protocol.
    pub(super) is_live: Option<bool>,
    /// The sequence number of the newest indirect report that was sent to the peer.
    pub(super) last_indirect_report: u64,
    pub(super) comparison: OverrideComparison,
    /// When the unanswered digest was sent.
    in_flight: Option<Moment>,
    /// Whether another digest must follow the one in flight.
    again: bool,
    /// The rules to name in the next digest.
    pending: BTreeSet<RuleId>,
}

struct UnansweredPull {
    from: PeerAddr,
    /// The requested rules. Empty for a pull of the ledger.
    ids: Vec<RuleId>,
    until: Moment,
}

impl Peers {
    /// Returns the state of a peer, creating it if necessary. A new entry evicts another if the map
    /// is full.
    pub(super) fn link(&mut self, peer: PeerAddr) -> &mut PeerLink {
        if self.links.len() >= MAX_LINKS && !self.links.contains_key(&peer) {
            self.links.pop_first();
        }
        self.links.entry(peer).or_default()
    }

    /// Returns the ledger position and the override summary that a peer last reported.
    pub(super) fn holds(&self, peer: PeerAddr) -> (Option<Position>, Option<OverrideSummary>) {
        self.links.get(&peer).map_or((None, None), |link| (link.known, link.overrides))
    }

    /// Whether a peer has reported that its stream delivers every change in time.
    pub(super) fn has_stream(&self, peer: PeerAddr) -> bool {
        self.links.get(&peer).is_some_and(|link| link.is_live == Some(true))
    }

    /// Returns the orchestrator that a peer follows, if the peer's stream is live.
    pub(super) fn followed_by(&self, peer: PeerAddr) -> Option<&str> {
        if !self.has_stream(peer) {
            return None;
        }
        self.links.get(&peer).map(|link| link.orchestrator.as_str())
    }

    /// Stops assuming that a peer has a live stream, because the peer does not answer.
    pub(super) fn mark_not_live(&mut self, peer: PeerAddr) {
        if let Some(link) = self.links.get_mut(&peer) {
            link.is_live = link.is_live.map(|_| false);
        }
    }

    /// Iterates over all tracked peers, with the positions of their ledgers.
    pub(super) fn peers(&self) -> impl Iterator<Item = (PeerAddr, Option<Position>)> {
        self.links.iter().map(|(peer, link)| (*peer, link.known))
    }

    pub(super) fn forget(&mut self, peer: PeerAddr) {
        self.links.remove(&peer);
    }

    /// Adds `ids` to the next digest for a peer. Returns whether that digest can be sent now.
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

    /// Records that a digest is being sent. Returns the rules that it must name.
    pub(super) fn begin_digest(&mut self, peer: PeerAddr, now: Moment) -> Vec<RuleId> {
        let link = self.link(peer);
        link.in_flight = Some(now);
        link.again = false;
        std::mem::take(&mut link.pending).into_iter().collect()
    }

    /// Records that a digest was answered or has failed. Returns whether another digest is queued.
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

    /// Returns the `ids` that can be pulled now, which excludes those already being pulled. The
    /// result is empty if too many pulls are in flight.
    pub(super) fn pullable_rules(&self, ids: &[RuleId]) -> Vec<RuleId> {
        if self.pulls.values().filter(|pull| !pull.ids.is_empty()).count() >= MAX_RULE_PULLS {
            return Vec::new();
        }

        let under_way = |id: &RuleId| self.pulls.values().any(|pull| pull.ids.contains(id));
        ids.iter().filter(|id| !under_way(id)).take(limits::PULL_RULES).cloned().collect()
    }

    /// Records the start of a pull of the rules `ids`, or of the ledger if `ids` is empty.
    pub(super) fn begin_pull(
        &mut self,
        ticket: Ticket,
        from: PeerAddr,
        ids: Vec<RuleId>,
        until: Moment,
    ) {
        self.pulls.insert(ticket, UnansweredPull { from, ids, until });
    }

    /// Records the end of a pull. Returns its peer, unless the pull has already timed out.
    pub(super) fn end_pull(&mut self, ticket: Ticket) -> Option<PeerAddr> {
        self.pulls.remove(&ticket).map(|pull| pull.from)
    }

    /// Excludes a peer from pulls until the given time.
    pub(super) fn avoid(&mut self, peer: PeerAddr, until: Moment) {
        if self.avoid.len() >= limits::NEIGHBOURS * 2 {
            self.avoid.pop_first();
        }
        self.avoid.insert(peer, until);
    }

    pub(super) fn is_avoided(&self, peer: PeerAddr, now: Moment) -> bool {
        self.avoid.get(&peer).is_some_and(|until| now < *until)
    }

    /// Drops the requests that have timed out. Returns the peers whose pulls timed out.
    pub(super) fn expire(&mut self, now: Moment) -> Vec<PeerAddr> {
        let mut slow = Vec::new();
        self.pulls.retain(|_, pull| {
            let late = now >= pull.until;
            if late {
                slow.push(pull.from);
            }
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
