//! Distinguishes a planned deployment from an outage by the way in which a health check fails.

use http::StatusCode;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome_counts::MAX_PLANNED_DOWNTIME;

use crate::routes::probe_failure::ProbeFailure;

/// The failed probes since a target was last healthy.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckDowntime {
    since: Moment,
    first: ProbeFailure,
    pub(super) last: ProbeFailure,
}

impl CheckDowntime {
    /// Adds a failed probe.
    pub(super) fn record(downtime: &mut Option<CheckDowntime>, failure: ProbeFailure, now: Moment) {
        let downtime =
            downtime.get_or_insert(CheckDowntime { since: now, first: failure, last: failure });
        downtime.last = failure;
    }

    /// Whether the downtime is planned: the server announced it before its restart, or now reports
    /// that it is starting.
    pub(super) fn is_planned(&self, now: Moment) -> bool {
        let announcements =
            [ProbeFailure::Status(StatusCode::SERVICE_UNAVAILABLE), ProbeFailure::NotServing];
        now.since(self.since) < MAX_PLANNED_DOWNTIME
            && (announcements.contains(&self.first) || announcements.contains(&self.last))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::transport::failure::RequestFailure;

    #[test]
    fn graceful_shutdown_is_planned_downtime_for_ten_minutes() {
        let leaving = ProbeFailure::Status(StatusCode::SERVICE_UNAVAILABLE);
        let refused = ProbeFailure::from(RequestFailure::ConnectRefused);
        for (failures, is_planned) in [
            (&[leaving, refused][..], true),
            (&[refused, leaving], true),
            (&[ProbeFailure::NotServing], true),
            (&[refused, leaving, refused], false),
            (&[ProbeFailure::Status(StatusCode::INTERNAL_SERVER_ERROR)], false),
        ] {
            let mut downtime = None;
            failures.iter().for_each(|it| CheckDowntime::record(&mut downtime, *it, Moment::START));
            let after = |seconds| {
                downtime.unwrap().is_planned(Moment::START + Duration::from_secs(seconds))
            };
            assert_eq!([after(599), after(600)], [is_planned, false], "{failures:?}");
        }
    }
}
