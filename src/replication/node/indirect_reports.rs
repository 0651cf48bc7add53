//! Carries the state of a node without a live stream to a node that can report it to the
//! orchestrator.
//!
//! That state is called an *indirect report*. The node sends it to its *reporter*, the nearest
//! neighbour with a live stream. If there is none, it sends the indirect report to the peer that
//! delivered the newest beacon, which is closer to an orchestrator and forwards it. An indirect
//! report therefore takes one path and is delivered once. Nothing is sent while all streams are
//! live, or while no orchestrator is alive.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_model::protocol::report_details::{
    INDIRECT_REPORT_TTL, IndirectReport, MAX_INDIRECT_REJECTIONS, MAX_INDIRECT_REPORTS,
    MAX_INDIRECT_SUMMARIES, SignedSummary,
};

use super::super::times::TIMES;
use super::Engine;

/// The limit on the traffic summaries in one message. Further indirect reports are sent without
/// summaries.
const SUMMARY_BYTES: usize = 256 << 10;

/// The indirect reports received from other nodes, and how far they have been forwarded.
#[derive(Default)]
pub(super) struct IndirectReports {
    newest: BTreeMap<NodeId, ReceivedIndirectReport>,
    /// The sequence number of the last indirect report that was received.
    last: u64,
    /// The sequence number of the last indirect report that was forwarded to the orchestrator.
    reported: u64,
    own_summaries: Vec<SignedSummary>,
    /// The peer that delivered the newest beacon.
    pub(super) beacon_source: Option<PeerAddr>,
    /// Whether the active revision of this node or of an indirectly reported node has changed since
    /// the reporters were last updated.
    pub(super) has_news: bool,
    /// When to send the next indirect reports to the neighbours that report for this node (its
    /// reporters). `None` while no reporter is needed.
    pub(super) tell_at: Option<Moment>,
}

struct ReceivedIndirectReport {
    report: IndirectReport,
    arrived: Moment,
    number: u64,
}

impl Engine {
    /// Records the indirect reports in a peer's digest, if its `head` is of this node's cluster.
    pub(super) fn receive_indirect_reports(
        &mut self,
        head: Option<&SignedHead>,
        received: Vec<IndirectReport>,
        now: Moment,
    ) {
        let Some(head) = head else { return };
        if Some(head.head.cluster) != self.replica.cluster() {
            return;
        }

        // Drop the expired indirect reports, and keep the newest one of each node.
        let IndirectReports { newest, last, has_news, tell_at, .. } = &mut self.indirect_reports;
        newest.retain(|_, held| held.age(now) < INDIRECT_REPORT_TTL);

        for report in received.into_iter().filter(|report| report.node != self.config.node) {
            let held = newest.get(&report.node);
            let is_accepted = match held {
                Some(held) => report.age <= held.age(now),
                None => newest.len() < MAX_INDIRECT_REPORTS,
            };
            if !is_accepted {
                continue;
            }

            // Pass a new position on at once if it comes with the list of rejected rules. Other
            // indirect reports wait briefly, to be sent together.
            let has_moved = held.is_none_or(|held| held.report.position < report.position);
            let is_urgent = has_moved && report.rejected.is_some();
            self.report_due |= is_urgent;
            *has_news |= is_urgent;
            *tell_at = tell_at.map(|at| at.min(now + TIMES.indirect_report_delay));

            *last += 1;
            newest.insert(
                report.node.clone(),
                ReceivedIndirectReport { report, arrived: now, number: *last },
            );
        }
    }

    /// Offers a traffic summary of this node for its indirect reports. `encode` is only called if
    /// neighbours have to forward the summary.
    pub fn offer_summary(&mut self, made: WallTime, encode: impl FnOnce() -> Vec<u8>, now: Moment) {
        if self.feed.state == FeedState::Live || !self.needs_reporter(now) {
            return self.indirect_reports.own_summaries.clear();
        }

        let own = &mut self.indirect_reports.own_summaries;
        own.push(SignedSummary::new(&self.config.node, made, encode().into(), &self.config.key));
        own.drain(..own.len().saturating_sub(MAX_INDIRECT_SUMMARIES));
    }

    /// Returns the indirect reports that have not been forwarded to the orchestrator yet.
    pub(super) fn take_indirect_reports(&mut self, now: Moment) -> Vec<IndirectReport> {
        let reported =
            std::mem::replace(&mut self.indirect_reports.reported, self.indirect_reports.last);
        fit_into_message(self.indirect_reports.after(reported, now))
    }

    /// Returns the indirect reports for a digest to `peer`. The list is empty unless the peer is a
    /// reporter for this node.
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
            summaries: self.indirect_reports.own_summaries.clone(),
        });

        let last_sent = std::mem::replace(
            &mut self.peers.link(peer).last_indirect_report,
            self.indirect_reports.last,
        );
        fit_into_message(own.into_iter().chain(self.indirect_reports.after(last_sent, now)))
    }

    /// Sends changes to the reporters immediately, and repeats the indirect reports before they
    /// expire.
    pub(super) fn update_reporters(&mut self, now: Moment) {
        let has_news = std::mem::take(&mut self.indirect_reports.has_news);
        if !self.needs_reporter(now) {
            self.indirect_reports.tell_at = None;
        } else if has_news || self.indirect_reports.tell_at.is_none_or(|at| now >= at) {
            // A stream that is live again probably delivers the node's own reports, so a longer
            // interval is enough.
            let pace = &self.config.pace;
            let is_live = self.feed.state == FeedState::Live;
            let interval = if is_live { pace.compare_calm } else { pace.report };
            self.indirect_reports.tell_at = Some(now + interval);

            for reporter in self.reporters(now) {
                self.announce_to(reporter, &[], now);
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
            return self.indirect_reports.beacon_source.into_iter().collect();
        }
        nearest.into_values().map(|(_, peer)| peer).collect()
    }

    /// Whether an orchestrator is alive but may not receive this node's reports in time.
    fn needs_reporter(&self, now: Moment) -> bool {
        (self.feed.state != FeedState::Live || self.replica.path == Path::Peer)
            && self.replica.staleness(now).is_some_and(|age| age < INDIRECT_REPORT_TTL)
            && !self.is_provisional()
    }
}

impl IndirectReports {
    /// Returns the unexpired indirect reports with a sequence number above `number`, with their
    /// current age.
    fn after(&self, number: u64, now: Moment) -> impl Iterator<Item = IndirectReport> {
        let later = self.newest.values().filter(move |held| held.number > number);
        let aged =
            later.map(move |held| IndirectReport { age: held.age(now), ..held.report.clone() });
        aged.filter(|report| report.age < INDIRECT_REPORT_TTL)
    }
}

impl ReceivedIndirectReport {
    fn age(&self, now: Moment) -> Duration {
        self.report.age + now.since(self.arrived)
    }
}

/// Cuts indirect reports down to the limits of one message. A list of rejected rules is kept whole
/// or left out.
fn fit_into_message(all: impl Iterator<Item = IndirectReport>) -> Vec<IndirectReport> {
    let mut room = MAX_INDIRECT_REJECTIONS;
    let mut bytes = 0;
    let fit = |mut report: IndirectReport| {
        report.rejected.take_if(|rejected| rejected.len() > room);
        room -= report.rejected.as_ref().map_or(0, Vec::len);

        bytes += report.summaries.iter().map(|summary| summary.encoded.len()).sum::<usize>();
        if bytes > SUMMARY_BYTES {
            report.summaries.clear();
        }
        report
    };

    all.take(MAX_INDIRECT_REPORTS).map(fit).collect()
}
