//! Carries the state of a node without a live stream to a node that can report it to the
//! orchestrator.
//!
//! That state is called a *sighting*. The node sends it to its *witness*, the nearest neighbour
//! with a live stream. If there is none, it sends the sighting to the peer that delivered the
//! newest beacon, which is closer to an orchestrator and forwards it. A sighting therefore takes
//! one path and is reported once. Nothing is sent while all streams are live, or while no
//! orchestrator is alive.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_model::protocol::report_details::{
    IndirectReport, MAX_SIGHTED_REJECTIONS, MAX_SIGHTED_SUMMARIES, MAX_SIGHTINGS, SIGHTING_TTL,
    SignedSummary,
};

use super::super::times::INDIRECT_REPORT_DELAY;
use super::Engine;

/// The limit on the traffic summaries in one message. Further sightings are sent without summaries.
const SUMMARY_BYTES: usize = 256 << 10;

/// The sightings received from other nodes, and how far they have been forwarded.
#[derive(Default)]
pub(super) struct IndirectReports {
    newest: BTreeMap<NodeId, ReceivedIndirectReport>,
    /// The sequence number of the last sighting that was received.
    last: u64,
    /// The sequence number of the last sighting that was reported to the orchestrator.
    reported: u64,
    own_summaries: Vec<SignedSummary>,
    /// The peer that delivered the newest beacon.
    pub(super) beacon_source: Option<PeerAddr>,
    /// Whether the active revision of this node or a sighted node has changed since the witnesses
    /// were last updated.
    pub(super) has_news: bool,
    /// When to send the next sightings to the neighbours that report for this node (its witnesses).
    /// `None` while no witness is needed.
    pub(super) tell_at: Option<Moment>,
}

struct ReceivedIndirectReport {
    sighting: IndirectReport,
    arrived: Moment,
    number: u64,
}

impl Engine {
    /// Records the sightings in a peer's digest or reply. Earlier releases send none, so a sighting
    /// of the peer itself is derived from its `head`.
    pub(super) fn receive_indirect_reports(
        &mut self,
        from: PeerAddr,
        head: Option<&SignedHead>,
        received: Option<Vec<IndirectReport>>,
        now: Moment,
    ) {
        let Some(head) = head else { return };
        if Some(head.head.cluster) != self.replica.cluster() {
            return;
        }
        let received = received
            .unwrap_or_else(|| self.unconfirmed_indirect_report(from, head).into_iter().collect());

        // Drop the expired sightings, and keep the newest one of each node.
        let IndirectReports { newest, last, has_news, tell_at, .. } = &mut self.sightings;
        newest.retain(|_, held| held.age(now) < SIGHTING_TTL);

        for sighting in received.into_iter().filter(|sighting| sighting.node != self.config.node) {
            let held = newest.get(&sighting.node);
            let is_accepted = match held {
                Some(held) => sighting.age <= held.age(now),
                None => newest.len() < MAX_SIGHTINGS,
            };
            if !is_accepted {
                continue;
            }

            // Pass a new position on at once if it comes with the list of rejected rules. Other
            // sightings wait briefly, to be sent together.
            let has_moved = held.is_none_or(|held| held.sighting.position < sighting.position);
            let is_urgent = has_moved && sighting.rejected.is_some();
            self.report_due |= is_urgent;
            *has_news |= is_urgent;
            *tell_at = tell_at.map(|at| at.min(now + INDIRECT_REPORT_DELAY));

            *last += 1;
            newest.insert(
                sighting.node.clone(),
                ReceivedIndirectReport { sighting, arrived: now, number: *last },
            );
        }
    }

    /// Builds a sighting from a neighbour's head. Returns `None` if the neighbour's name is unknown.
    fn unconfirmed_indirect_report(
        &self,
        from: PeerAddr,
        head: &SignedHead,
    ) -> Option<IndirectReport> {
        let neighbour = self.neighbours().into_iter().find(|peer| peer.card.address == from)?;
        Some(IndirectReport {
            node: neighbour.card.node?,
            age: Duration::ZERO,
            position: head.position(),
            rejected: None,
            has_alarm: false,
            summaries: Vec::new(),
        })
    }

    /// Offers a traffic summary of this node for its sightings. `encode` is only called if
    /// neighbours have to forward the summary.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn offer_summary(&mut self, made: WallTime, encode: impl FnOnce() -> Vec<u8>, now: Moment) {
        if self.feed.state == FeedState::Live || !self.needs_reporter(now) {
            return self.sightings.own_summaries.clear();
        }

        let own = &mut self.sightings.own_summaries;
        own.push(SignedSummary::new(&self.config.node, made, encode().into(), &self.config.key));
        own.drain(..own.len().saturating_sub(MAX_SIGHTED_SUMMARIES));
    }

    /// Returns the sightings that have not been reported to the orchestrator yet.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn take_indirect_reports(&mut self, now: Moment) -> Vec<IndirectReport> {
        let reported = std::mem::replace(&mut self.sightings.reported, self.sightings.last);
        fit_into_message(self.sightings.after(reported, now))
    }

    /// Returns the sightings for a digest to `peer`. The list is empty unless the peer is a
    /// witness, which reports for this node.
    pub(super) fn indirect_reports_for(
        &mut self,
        peer: PeerAddr,
        now: Moment,
    ) -> Vec<IndirectReport> {
        if !self.reporters(now).contains(&peer) {
            return Vec::new();
        }

        let own = self.active.map(|position| IndirectReport {
            node: self.config.node.clone(),
            age: Duration::ZERO,
            position,
            rejected: Some(self.rejected.clone()),
            has_alarm: !self.replica.alarm.is_empty(),
            summaries: self.sightings.own_summaries.clone(),
        });

        let last_sent =
            std::mem::replace(&mut self.peers.link(peer).last_sighting, self.sightings.last);
        fit_into_message(own.into_iter().chain(self.sightings.after(last_sent, now)))
    }

    /// Sends changes to the witnesses at once, and repeats the sightings before they expire.
    pub(super) fn update_reporters(&mut self, now: Moment) {
        let has_news = std::mem::take(&mut self.sightings.has_news);
        if !self.needs_reporter(now) {
            self.sightings.tell_at = None;
        } else if has_news || self.sightings.tell_at.is_none_or(|at| now >= at) {
            // A stream that is live again probably delivers the node's own reports, so a longer
            // interval is enough.
            let pace = &self.config.pace;
            let is_live = self.feed.state == FeedState::Live;
            let interval = if is_live { pace.compare_calm } else { pace.report };
            self.sightings.tell_at = Some(now + interval);

            for witness in self.reporters(now) {
                self.announce_to(witness, &[], now);
            }
        }
    }

    /// Returns the neighbours that report for this node, one for each orchestrator that neighbours
    /// follow. Any of these orchestrators may know this node.
    fn reporters(&self, now: Moment) -> Vec<PeerAddr> {
        if !self.needs_reporter(now) {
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

        if nearest.is_empty() {
            return self.sightings.beacon_source.into_iter().collect();
        }
        nearest.into_values().map(|(_, peer)| peer).collect()
    }

    /// Whether an orchestrator is alive but may not receive this node's reports in time.
    fn needs_reporter(&self, now: Moment) -> bool {
        (self.feed.state != FeedState::Live || self.replica.path == Path::Peer)
            && self.replica.staleness(now).is_some_and(|age| age < SIGHTING_TTL)
            && !self.is_provisional()
    }
}

impl IndirectReports {
    /// Returns the unexpired sightings with a sequence number above `number`, with their current
    /// age.
    fn after(&self, number: u64, now: Moment) -> impl Iterator<Item = IndirectReport> {
        let later = self.newest.values().filter(move |held| held.number > number);
        let aged =
            later.map(move |held| IndirectReport { age: held.age(now), ..held.sighting.clone() });
        aged.filter(|sighting| sighting.age < SIGHTING_TTL)
    }
}

impl ReceivedIndirectReport {
    fn age(&self, now: Moment) -> Duration {
        self.sighting.age + now.since(self.arrived)
    }
}

/// Cuts sightings down to the limits of one message. A list of rejected rules is kept whole or left
/// out.
fn fit_into_message(all: impl Iterator<Item = IndirectReport>) -> Vec<IndirectReport> {
    let mut room = MAX_SIGHTED_REJECTIONS;
    let mut bytes = 0;
    let fit = |mut sighting: IndirectReport| {
        sighting.rejected.take_if(|rejected| rejected.len() > room);
        room -= sighting.rejected.as_ref().map_or(0, Vec::len);

        bytes += sighting.summaries.iter().map(|summary| summary.encoded.len()).sum::<usize>();
        if bytes > SUMMARY_BYTES {
            sighting.summaries.clear();
        }
        sighting
    };

    all.take(MAX_SIGHTINGS).map(fit).collect()
}
