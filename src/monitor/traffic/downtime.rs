//! Tracks whether a target is out of service on purpose.
//!
//! A target's announcement of its downtime stays valid while its health check keeps failing, even
//! if the node that saw the announcement has restarted.

use tradewind_model::reports::outcome_counts::MAX_PLANNED_DOWNTIME;
use tradewind_model::reports::summary::TrafficSummary;

use super::arrival::TargetReport;

/// How long a downtime stays valid after its last report. This allows for node restarts, and for
/// failure reports that remain after the target has returned.
const GRACE_SECONDS: u64 = 20;

#[derive(Clone, Copy, Debug)]
pub(super) struct ReportedDowntime {
    since: u64,
    last: u64,
    /// Whether the target is back in service. A later failure then needs a new announcement.
    has_returned: bool,
}

impl ReportedDowntime {
    /// The downtime of a target after a node's report about it.
    pub(super) fn after(
        known: Option<ReportedDowntime>,
        report: &TargetReport<'_>,
        summary: &TrafficSummary,
        second: u64,
    ) -> Option<ReportedDowntime> {
        let known = known.filter(|it| it.is_current(second));
        if report.is_planned_downtime {
            let since = known.filter(|it| !it.has_returned).map_or(second, |it| it.since);
            return Some(ReportedDowntime { since, last: second, has_returned: false });
        }

        let mut downtime = known?;
        if report.failing_check.is_some() && !downtime.has_returned {
            downtime.last = second;
        } else if report.had_failing_check {
            // The check is no longer reported as failing, so the target is back, unless the node
            // has just started and has no results yet.
            downtime.has_returned |= summary.details.as_ref().is_some_and(|it| it.lists_all_checks)
                || summary.outcomes().next().is_some();
        }
        Some(downtime)
    }

    pub(super) fn is_planned(&self, second: u64) -> bool {
        self.is_current(second) && second < self.since + MAX_PLANNED_DOWNTIME.as_secs()
    }

    fn is_current(&self, second: u64) -> bool {
        second <= self.last + GRACE_SECONDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn planned_downtime_lasts_ten_minutes_after_announcement() {
        for (is_announced, planned_seconds) in [(true, 600), (false, 0)] {
            let mut downtime = None;
            for second in 0..700 {
                let report = TargetReport {
                    failing_check: Some("status 503"),
                    is_planned_downtime: is_announced && second == 0,
                    ..Default::default()
                };
                downtime =
                    ReportedDowntime::after(downtime, &report, &TrafficSummary::default(), second);
                assert_eq!(
                    downtime.is_some_and(|it| it.is_planned(second)),
                    second < planned_seconds
                );
            }
        }
    }
}
