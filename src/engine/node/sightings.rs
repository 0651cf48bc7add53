//! Carries the state of nodes whose streams lag to a node that can report it.
//!
//! Such a node adds itself to its digests, and while it has no live stream also the others that it has
//! heard of. Nothing is added while all streams work, or while no orchestrator is alive. So an empty list
//! from a neighbour that follows an orchestrator also says that it needs no announcements.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_model::protocol::report_details::{
    MAX_SIGHTED_REJECTIONS, MAX_SIGHTINGS, SIGHTING_TTL, Sighting,
};

use super::Engine;

/// The newest sighting of each node, and when it arrived.
pub(super) type Sightings = BTreeMap<NodeId, (Sighting, Moment)>;

impl Engine {
    /// Takes the sightings of a digest or a reply that has this head. Earlier releases send none, so
    /// their head counts as an unconfirmed one.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn hear_sightings(
        &mut self,
        from: PeerAddr,
        head: Option<&SignedHead>,
        said: Option<Vec<Sighting>>,
        now: Moment,
    ) {
        self.peers.link(from).has_stream =
            head.is_some() && said.as_ref().is_some_and(Vec::is_empty);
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
            })
        };
        let said = said.unwrap_or_else(|| unconfirmed().into_iter().collect());
        self.sightings.retain(|_, held| age(held, now) < SIGHTING_TTL);
        for new in said.into_iter().filter(|it| it.node != self.config.node) {
            let held = self.sightings.get(&new.node);
            let has_room = self.sightings.len() < MAX_SIGHTINGS;
            if held.map_or(has_room, |held| new.age <= age(held, now)) {
                let has_moved = held.is_none_or(|(held, _)| held.position < new.position);
                self.report_due |= has_moved && new.rejected.is_some();
                self.sightings.insert(new.node.clone(), (new, now));
            }
        }
    }

    /// The sightings for a report.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn sightings(&self, now: Moment) -> Vec<Sighting> {
        limited(self.heard(now))
    }

    /// The sightings for a digest or a reply. `has_alarm` is for what only the caller knows.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn sightings_for_peers(&self, has_alarm: bool, now: Moment) -> Vec<Sighting> {
        let Some(position) = self.active.filter(|_| self.needs_witness(now)) else {
            return Vec::new();
        };
        let (node, rejected) = (self.config.node.clone(), Some(self.rejected.clone()));
        let has_alarm = has_alarm || !self.replica.alarm.is_empty();
        let own = Sighting { node, age: Duration::ZERO, position, rejected, has_alarm };
        let others = self.heard(now).filter(|_| self.feed.state != FeedState::Live);
        limited(std::iter::once(own).chain(others))
    }

    /// Tells the neighbour that has delivered a revision that it is in force now.
    pub(super) fn confirm_delivery(&mut self, now: Moment) {
        if self.active == self.replica.position()
            && let Some(peer) = self.delivered_by.take()
            && self.needs_witness(now)
            && !self.is_provisional()
        {
            self.announce_to(peer, &[], now);
        }
    }

    /// Whether an orchestrator is alive that may not get this node's reports in time.
    fn needs_witness(&self, now: Moment) -> bool {
        (self.feed.state != FeedState::Live || self.replica.path == Path::Peer)
            && self.replica.staleness(now).is_some_and(|age| age < SIGHTING_TTL)
    }

    fn heard(&self, now: Moment) -> impl Iterator<Item = Sighting> {
        let aged = self
            .sightings
            .values()
            .map(move |held| Sighting { age: age(held, now), ..held.0.clone() });
        aged.filter(|sighting| sighting.age < SIGHTING_TTL)
    }
}

fn age((sighting, arrived): &(Sighting, Moment), now: Moment) -> Duration {
    sighting.age + now.since(*arrived)
}

/// As many as one message takes. A list of rejected rules is complete or absent.
fn limited(all: impl Iterator<Item = Sighting>) -> Vec<Sighting> {
    let mut room = MAX_SIGHTED_REJECTIONS;
    let fit = |mut sighting: Sighting| {
        sighting.rejected.take_if(|rejected| rejected.len() > room);
        room -= sighting.rejected.as_ref().map_or(0, Vec::len);
        sighting
    };
    all.take(MAX_SIGHTINGS).map(fit).collect()
}
