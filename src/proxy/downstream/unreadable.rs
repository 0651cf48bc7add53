//! The metrics and the access log line of a request whose head could not be parsed.

use http::{HeaderValue, Version};
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::refusal::{RefusalCause, RefusalReason};
use tradewind_telemetry::access_log::line::LogTextFields;
use tradewind_telemetry::refusals::LoggedRefusal;
use tradewind_telemetry::request_record::{RecordedOutcome, RequestRecord};

use crate::exchange::worker::Worker;

/// Records a request with an unreadable head. Only its client is known, and it has no duration.
pub(super) fn record(worker: &Worker, client: &HeaderValue, status: u16) {
    let begun = worker.clock.now();
    let outcome = RecordedOutcome::Failed;
    let cause = RefusalCause::BadRequest;
    let refusal = Some(LoggedRefusal { cause, filter: None });
    let record =
        RequestRecord { status, outcome, refusal, ..RequestRecord::new(begun, Version::HTTP_11) };

    worker.metrics.unrouted.request(Version::HTTP_11, "", status);
    worker.metrics.unrouted.symptoms().count(Symptom::Refused, status);
    worker.metrics.count_status(&worker.metrics.unrouted, status);
    worker.tally.answered(status);

    let reason = RefusalReason { cause, by: None };
    worker.tally.refusals.count(None, reason, ClientSet::default(), None);

    if let Some(access_log) = worker.access_log.as_ref().filter(|log| log.is_read()) {
        let texts = LogTextFields { client: Some(client.as_bytes()), ..LogTextFields::default() };
        access_log.send(&record, access_log.copy(&texts));
    }
    #[cfg(test)]
    let _ = worker.records.send(record);
}
