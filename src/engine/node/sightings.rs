//! Carries the state of nodes whose streams lag to a node that can report it.
//!
//! Such a node tells its witness: the nearest neighbour whose stream works. Without one, it tells the
//! peer that has brought the newest beacon, which is nearer to an orchestrator and passes the sighting
//! on. So a sighting takes one path, and is reported once. Nothing is sent while all streams work, or
//! while no orchestrator is alive.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_model::protocol::report_details::{
    MAX_SIGHTED_REJECTIONS, MAX_SIGHTED_SUMMARIES, MAX_SIGHTINGS, SIGHTING_TTL, Sighting,
    SignedSummary,
};

use super::super::times::FORWARD_SIGHTINGS;
use super::Engine;

/// The bytes of all summaries in one message. Sightings beyond that have none.
const SUMMARY_BYTES: usize = 256 << 10;

/// What this node has heard of others, and how far it has passed that on.
#[derive(Default)]
pub(super) struct Sightings {
    newest: BTreeMap<NodeId, Heard>,
    /// The numbers of the last sighting that was heard, and of the last one that was reported.
    last: u64,
    reported: u64,
    own_summaries: Vec<SignedSummary>,
    pub(super) beacon_source: Option<PeerAddr>,
    /// Whether this node or a sighted one has another revision in force than the witnesses know.
    pub(super) has_news: bool,
    /// When to tell them again; none while they are not needed.
    pub(super) tell_at: Option<Moment>,
}

struct Heard {
    sighting: Sighting,
    arrived: Moment,
    number: u64,
}

impl Engine {
    /// Takes the sightings of a digest or a reply that has this head. Earlier releases send none, so
    /// their head counts as an unconfirmed one.
    pub(super) fn hear_sightings(
        &mut self,
        from: PeerAddr,
        head: Option<&SignedHead>,
        said: Option<Vec<Sighting>>,
        now: Moment,
    ) {
        let Some(head) = head.filter(|it| Some(it.head.cluster) == self.replica.cluster()) else {
            return;
        };
        let unconfirmed = || {
            let node =
                self.neighbours().into_iter().find(|it| it.card.address == from)?.card.node?;
            Some(Sighting {
                node,
                age: Duration::ZERO,
                position: head.position(),
                rejected: None,
                has_alarm: false,
                summaries: Vec::new(),
            })
        };
        let said = said.unwrap_or_else(|| unconfirmed().into_iter().collect());
        let Sightings { newest, last, has_news, tell_at, .. } = &mut self.sightings;
        newest.retain(|_, held| held.age(now) < SIGHTING_TTL);
        for new in said.into_iter().filter(|it| it.node != self.config.node) {
            let held = newest.get(&new.node);
            if held.map_or(newest.len() < MAX_SIGHTINGS, |held| new.age <= held.age(now)) {
                let has_moved = held.is_none_or(|held| held.sighting.position < new.position);
                let is_urgent = has_moved && new.rejected.is_some();
                self.report_due |= is_urgent;
                *has_news |= is_urgent;
                *tell_at = tell_at.map(|at| at.min(now + FORWARD_SIGHTINGS));
                *last += 1;
                newest
                    .insert(new.node.clone(), Heard { sighting: new, arrived: now, number: *last });
            }
        }
    }

    /// Takes a traffic summary of this node. It is encoded only if neighbours have to pass it on.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn offer_summary(&mut self, made: WallTime, encode: impl FnOnce() -> Vec<u8>, now: Moment) {
        if self.feed.state == FeedState::Live || !self.needs_witness(now) {
            return self.sightings.own_summaries.clear();
        }
        let own = &mut self.sightings.own_summaries;
        own.push(SignedSummary::new(&self.config.node, made, encode().into(), &self.config.key));
        own.drain(..own.len().saturating_sub(MAX_SIGHTED_SUMMARIES));
    }

    /// The sightings for a report: those that no earlier one had.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn take_sightings(&mut self, now: Moment) -> Vec<Sighting> {
        let reported = std::mem::replace(&mut self.sightings.reported, self.sightings.last);
        limited(self.sightings.after(reported, now))
    }

    /// The sightings for a digest to this peer.
    pub(super) fn sightings_for(&mut self, peer: PeerAddr, now: Moment) -> Vec<Sighting> {
        if !self.witnesses(now).contains(&peer) {
            return Vec::new();
        }
        let own = self.active.map(|position| Sighting {
            node: self.config.node.clone(),
            age: Duration::ZERO,
            position,
            rejected: Some(self.rejected.clone()),
            has_alarm: !self.replica.alarm.is_empty(),
            summaries: self.sightings.own_summaries.clone(),
        });
        let told = std::mem::replace(&mut self.peers.link(peer).last_sighting, self.sightings.last);
        limited(own.into_iter().chain(self.sightings.after(told, now)))
    }

    /// Sends news to the witnesses at once, and repeats the sightings before they expire.
    pub(super) fn tell_witnesses(&mut self, now: Moment) {
        let has_news = std::mem::take(&mut self.sightings.has_news);
        if !self.needs_witness(now) {
            self.sightings.tell_at = None;
        } else if has_news || self.sightings.tell_at.is_none_or(|at| now >= at) {
            // A stream that has only lagged once probably delivers the node's own reports.
            let (pace, is_live) = (&self.config.pace, self.feed.state == FeedState::Live);
            self.sightings.tell_at =
                Some(now + if is_live { pace.compare_calm } else { pace.report });
            for witness in self.witnesses(now) {
                self.announce_to(witness, &[], now);
            }
        }
    }

    /// One for each orchestrator that neighbours follow, because any of them may know this node.
    fn witnesses(&self, now: Moment) -> Vec<PeerAddr> {
        if !self.needs_witness(now) {
            return Vec::new();
        }
        let mut nearest = BTreeMap::new();
        for peer in self.neighbourhood.addresses() {
            if let Some(orchestrator) = self.peers.followed_by(peer) {
                let candidate = (self.neighbourhood.rtt(peer).unwrap_or(Duration::MAX), peer);
                let best = nearest.entry(orchestrator).or_insert(candidate);
                *best = candidate.min(*best);
            }
        }
        let further = self.sightings.beacon_source.filter(|_| nearest.is_empty());
        nearest.into_values().map(|(_, peer)| peer).chain(further).collect()
    }

    /// Whether an orchestrator is alive that may not get this node's reports in time.
    fn needs_witness(&self, now: Moment) -> bool {
        (self.feed.state != FeedState::Live || self.replica.path == Path::Peer)
            && self.replica.staleness(now).is_some_and(|age| age < SIGHTING_TTL)
            && !self.is_provisional()
    }
}

impl Sightings {
    /// Those that were heard after the one with this number, with their present age.
    fn after(&self, number: u64, now: Moment) -> impl Iterator<Item = Sighting> {
        let later = self.newest.values().filter(move |held| held.number > number);
        let aged = later.map(move |held| Sighting { age: held.age(now), ..held.sighting.clone() });
        aged.filter(|sighting| sighting.age < SIGHTING_TTL)
    }
}

impl Heard {
    fn age(&self, now: Moment) -> Duration {
        self.sighting.age + now.since(self.arrived)
    }
}

/// As many as one message takes. A list of rejected rules is complete or absent.
fn limited(all: impl Iterator<Item = Sighting>) -> Vec<Sighting> {
    let mut room = MAX_SIGHTED_REJECTIONS;
    let mut bytes = 0;
    let fit = |mut sighting: Sighting| {
        sighting.rejected.take_if(|rejected| rejected.len() > room);
        room -= sighting.rejected.as_ref().map_or(0, Vec::len);
        bytes += sighting.summaries.iter().map(|it| it.encoded.len()).sum::<usize>();
        if bytes > SUMMARY_BYTES {
            sighting.summaries.clear();
        }
        sighting
    };
    all.take(MAX_SIGHTINGS).map(fit).collect()
}
