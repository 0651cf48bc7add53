//! Tracks whether a target is out of service on purpose.
//!
//! A target's announcement of its downtime stays valid while its health check keeps failing, even
//! if the node that saw the announcement has restarted.

use tradewind_model::reports::outcome_counts::{MAX_PLANNED_DOWNTIME, OutcomeSummary};

use super::arrival::TargetReport;

/// How long a downtime stays valid after its last report. This allows for node restarts, and for
/// failure reports that remain after the target has returned.
const GRACE_SECONDS: u64 = 20;
/// The health check failure by which nodes up to 0.4.0 report an announced downtime.
const RELEASED_ANNOUNCEMENT: &str = "status 503";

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
        outcomes: &OutcomeSummary,
        second: u64,
    ) -> Option<ReportedDowntime> {
        let known = known.filter(|it| it.is_current(second));
        let is_announced = report.is_planned_downtime
            || !outcomes.lists_all_checks && report.failing_check == Some(RELEASED_ANNOUNCEMENT);
        if is_announced {
            let since = known.filter(|it| !it.has_returned).map_or(second, |it| it.since);
            return Some(ReportedDowntime { since, last: second, has_returned: false });
        }

        let mut downtime = known?;
        if report.failing_check.is_some() && !downtime.has_returned {
            downtime.last = second;
        } else if report.had_failing_check {
            // The check is no longer reported as failing, so the target is back, unless the node
            // has just started and has no results yet.
            downtime.has_returned |= outcomes.lists_all_checks || !outcomes.rules.is_empty();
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
    fn planned_downtime_lasts_ten_minutes_after_503() {
        for (first, planned_seconds) in [("status 503", 600), ("status 500", 0)] {
            let mut downtime = None;
            for second in 0..700 {
                let why = if second == 0 { first } else { "connection refused" };
                let report = TargetReport { failing_check: Some(why), ..Default::default() };
                downtime =
                    ReportedDowntime::after(downtime, &report, &OutcomeSummary::default(), second);
                assert_eq!(
                    downtime.is_some_and(|it| it.is_planned(second)),
                    second < planned_seconds
                );
            }
        }
    }
}
