//! Selects the requests for the access log: all, or only failed and slow requests.

use std::time::Duration;

use tradewind_model::reports::outcome_counts::Symptom;

use crate::request_record::{RecordedOutcome, RequestRecord};

/// The thresholds of the access log. A request is logged if it reaches either threshold, or if
/// neither is set.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogSelection {
    pub min_status: Option<u16>,
    pub min_duration: Option<Duration>,
}

impl LogSelection {
    pub(super) fn includes(&self, record: &RequestRecord) -> bool {
        self.min_status.is_none() && self.min_duration.is_none()
            || self.min_status.is_some_and(|least| status(record) >= least)
            || self.min_duration.is_some_and(|least| duration(record) >= least)
    }
}

/// The status to compare with `min_status`. An error that the response's status does not show
/// raises it: for example, a truncated 200 is treated as 500. A client that has left gets 499, as
/// in nginx.
fn status(record: &RequestRecord) -> u16 {
    let hidden = match (record.outcome, record.hidden) {
        (RecordedOutcome::Truncated, _) | (_, Some(Symptom::Failed)) => 500,
        (_, Some(Symptom::Rejected)) => 400,
        _ if record.status == 0 => 499,
        _ => 0,
    };
    record.status.max(hidden)
}

/// The duration to compare with `min_duration`. For a tunnel, this is the time that it took to
/// open.
fn duration(record: &RequestRecord) -> Duration {
    match record.outcome {
        RecordedOutcome::Tunnelled => record.responded.unwrap_or_default(),
        _ => record.duration,
    }
}

#[cfg(test)]
mod tests {
    use http::Version;
    use tradewind_model::moment::Moment;

    use super::*;

    #[test]
    fn access_log_filter_selects_failed_or_slow_requests() {
        let second = Duration::from_secs(1);
        let selection = LogSelection { min_status: Some(500), min_duration: Some(second) };
        let cancelled = RequestRecord::new(Moment::START, Version::HTTP_11);
        let good = RequestRecord { status: 200, outcome: RecordedOutcome::Forwarded, ..cancelled };
        for (record, is_logged) in [
            (good, false),
            (cancelled, false),
            (RequestRecord { status: 404, ..good }, false),
            (RequestRecord { status: 500, ..good }, true),
            (RequestRecord { hidden: Some(Symptom::Failed), ..good }, true),
            (RequestRecord { outcome: RecordedOutcome::Truncated, ..good }, true),
            (RequestRecord { duration: second, ..good }, true),
            (
                RequestRecord { duration: second, outcome: RecordedOutcome::Tunnelled, ..good },
                false,
            ),
        ] {
            assert_eq!(selection.includes(&record), is_logged, "{record:?}");
            assert!(LogSelection::default().includes(&record));
        }
    }
}
