//! Tracks nodes that receive their rules from neighbours. The orchestrator learns their state from
//! indirect reports, which those neighbours forward.
//!
//! An indirect report applies only while it is fresh, and newer than the node's own reports.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{Path, RejectedRule, Report};
use tradewind_model::protocol::report_details::{INDIRECT_REPORT_TTL, IndirectReport, NodeLinks};
use tradewind_model::rule::ports::NamedPort;
use tradewind_replication::times::TIMES;

use super::{Follower, Followers};

/// The newest report by a neighbour about a node's state.
#[derive(Clone, Debug)]
pub struct Fed {
    /// The node that forwarded the indirect report.
    pub by: NodeId,
    /// The indirect report as it was received.
    pub indirect_report: IndirectReport,
    /// When the reported node announced this state.
    pub at: Moment,
    /// When the node was first reported at this position while a newer position existed.
    behind_since: Option<Moment>,
}

impl Fed {
    /// Whether the indirect report includes the list of rules that the node rejects.
    pub fn is_confirmed(&self) -> bool {
        self.indirect_report.rejected.is_some()
    }

    /// Whether the node stays behind although it is in contact with its neighbours.
    pub fn is_stuck(&self) -> bool {
        self.behind_since.is_some_and(|since| self.at.since(since) > MAX_DELIVERY_TIME)
    }
}

impl Followers {
    /// Records the indirect reports that `node` has forwarded about other nodes.
    pub(crate) fn indirect_reports(
        &mut self,
        node: &NodeId,
        reports: Vec<IndirectReport>,
        head: Position,
        now: Moment,
    ) {
        // Keep the newest indirect report about each node.
        for indirect_report in reports.into_iter().filter(|it| it.position <= head) {
            let Some(follower) = self.known.get_mut(&indirect_report.node) else { continue };
            let at = now - indirect_report.age;
            let position = indirect_report.position;

            // Ignore an indirect report that is older than the stored one. Reports from neighbours
            // can be delayed.
            let held =
                follower.indirect.as_ref().filter(|held| now.since(held.at) < INDIRECT_REPORT_TTL);
            if held.is_some_and(|held| (held.indirect_report.position, held.at) > (position, at)) {
                continue;
            }

            // Track how long the node has been stuck at an outdated position.
            let since = held
                .filter(|held| held.indirect_report.position == position)
                .and_then(|held| held.behind_since);
            let behind_since = (position < head).then(|| since.unwrap_or(now));

            if indirect_report.rejected.is_some() {
                self.propagation.reported(&indirect_report.node, position, Path::Peer, now);
            }
            follower.indirect = Some(Fed { by: node.clone(), indirect_report, at, behind_since });
        }
    }
}

impl Follower {
    /// Moves the fields that describe the node's process out of its report. They outlast the
    /// report, and the list of nodes must not carry them all.
    pub(super) fn take_process_state(&mut self, report: &mut Report, now: Moment) {
        self.keeps_drain = report.keeps_drain.take();
        self.balancer = report.balancer.take();
        self.ports = Some(std::mem::take(&mut report.ports));
        if let Some(links) = report.links.take() {
            self.links = Some((now, links));
        }
        report.ahead_of_beacon_ms = None;
    }

    /// Returns a neighbour's fresh indirect report about the node, if that is newer than the node's
    /// own reports.
    pub fn fed(&self, now: Moment) -> Option<&Fed> {
        self.newer_indirect_report().filter(|fed| now.since(fed.at) < INDIRECT_REPORT_TTL)
    }

    /// Whether the node can be expected to confirm commits, on its own stream or through
    /// neighbours.
    pub fn confirms_commits(&self, now: Moment) -> bool {
        self.stream.is_some() || self.fed(now).is_some_and(Fed::is_confirmed)
    }

    /// The node's last known position.
    pub fn position(&self) -> Option<Position> {
        self.newer_indirect_report()
            .map(|fed| fed.indirect_report.position)
            .or(self.reported_position())
    }

    /// The rules that the node is last known to reject.
    pub fn rejected(&self) -> &[RejectedRule] {
        let indirect =
            self.newer_indirect_report().and_then(|fed| fed.indirect_report.rejected.as_deref());
        indirect.or(self.report.as_ref().map(|report| &report.rejected[..])).unwrap_or_default()
    }

    /// Whether the node stays drained after a restart. `None` until the node has reported that.
    pub fn keeps_drain(&self) -> Option<bool> {
        self.keeps_drain
    }

    /// The node's named ports, or `None` before its first report.
    pub fn ports(&self) -> Option<&[NamedPort]> {
        self.ports.as_deref()
    }

    /// The neighbours and targets that the node reported last, with the time of that report.
    pub fn links(&self) -> Option<&(Moment, Arc<NodeLinks>)> {
        self.links.as_ref()
    }

    /// When the node began to report a lagging stream, if the lag has lasted at least
    /// `MIN_REPORTED_LAG`.
    pub(crate) fn lags_since(&self) -> Option<Moment> {
        let last_report = self.last_seen?;
        self.lags_since.filter(|since| last_report.since(*since) >= MIN_REPORTED_LAG)
    }

    fn reported_position(&self) -> Option<Position> {
        self.report.as_ref()?.active
    }

    fn newer_indirect_report(&self) -> Option<&Fed> {
        self.indirect.as_ref().filter(|fed| {
            let has_missed_report =
                self.last_seen.is_none_or(|seen| fed.at.since(seen) > 2 * TIMES.pace.report);
            let is_ahead = Some(fed.indirect_report.position) > self.reported_position();
            // A node replaces a stream that lags, so the end of that stream does not mean a crash.
            let reconnects = self.stream.is_none() && self.lags_since.is_some();
            has_missed_report || (is_ahead || reconnects) && fed.is_confirmed() && !self.shut_down
        })
    }
}

/// The time within which neighbours are expected to deliver a revision, even over several hops.
const MAX_DELIVERY_TIME: Duration = Duration::from_secs(10);
/// The shortest lag that is reported as a problem. A single large commit can cause a shorter one.
const MIN_REPORTED_LAG: Duration = Duration::from_secs(15);
