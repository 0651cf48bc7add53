//! What is known about one target, whichever rules use it.

use tradewind_model::reports::outcome_counts::TargetError;

use super::arrival::{ReceivedSummary, RegionIndex, TargetReport};
use super::downtime::ReportedDowntime;
use super::flows::Flows;
use super::replicas::Replicas;
use super::window::Recent;

/// An error that is no longer reported is forgotten after this time.
const RETENTION_SECONDS: u64 = 90;

#[derive(Clone, Debug, Default)]
pub(crate) struct TargetRow {
    /// The attempts that nodes have reported without a rule.
    pub(super) other_attempts: Recent<Flows<RegionIndex>>,
    pub(super) replicas: Replicas,
    /// Why the target fails, and the second in which that was last reported.
    error: Option<(TargetError, u64)>,
    /// The last second in which a node's requests piled up at the target without failing.
    stalled: Option<u64>,
    downtime: Option<ReportedDowntime>,
    heard: u64,
}

impl TargetRow {
    pub(super) fn add(&mut self, report: &TargetReport<'_>, arrival: &ReceivedSummary<'_>) {
        let second = arrival.second;
        self.heard = second;

        if let Some(other) = report.attempts {
            self.other_attempts.at(second).add(arrival.region, other.attempts, &other.latencies);
        }
        match report.error {
            Some(TargetError::Stalled) => self.stalled = Some(second),
            Some(error) => self.error = Some((error, second)),
            None => {}
        }
        if let Some(set) = report.replicas {
            self.replicas.add(set, arrival);
        }
        if arrival.summary.details.is_some() {
            self.downtime = ReportedDowntime::after(self.downtime, report, arrival.summary, second);
        }
    }

    /// Drops expired stats, and returns whether the row is still needed.
    pub(super) fn prune(&mut self, second: u64) -> bool {
        self.other_attempts.prune(second);
        self.error.take_if(|(_, heard)| *heard + RETENTION_SECONDS < second);
        self.stalled.take_if(|heard| *heard + RETENTION_SECONDS < second);
        self.replicas.prune(second) || self.heard + RETENTION_SECONDS >= second
    }

    pub(super) fn has_errors(&self) -> bool {
        self.error.is_some() || self.stalled.is_some() || self.replicas.has_unused()
    }

    /// The last error, if a node has reported it in the second `since` or later.
    pub(crate) fn error(&self, since: u64) -> Option<TargetError> {
        self.error.filter(|(_, heard)| *heard >= since).map(|(error, _)| error)
    }

    pub(crate) fn is_stalled(&self, since: u64) -> bool {
        self.stalled >= Some(since)
    }

    pub(crate) fn is_planned_downtime(&self, second: u64) -> bool {
        self.downtime.is_some_and(|it| it.is_planned(second))
    }
}
