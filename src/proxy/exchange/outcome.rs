//! Decides the outcome of an attempt: from a failure, from the response head, or from the end of the body.

use http::{HeaderMap, Method, StatusCode};
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_telemetry::request_record::{RecordedOutcome, RequestRecord};

use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;

/// The outcome of an attempt without a response. `is_cut_short` is true if the target had less time
/// than the rule allows.
pub(crate) fn of_failure(failure: RequestFailure, is_cut_short: bool) -> RequestOutcome {
    RequestOutcome::Failed(match failure {
        RequestFailure::ResponseTimeout | RequestFailure::ConnectTimeout if is_cut_short => {
            AttemptFault::CutShort
        }
        RequestFailure::ResponseTimeout => AttemptFault::TimedOut,
        RequestFailure::ConnectionEnded
        | RequestFailure::BadResponse
        | RequestFailure::HeadTooLarge => AttemptFault::NoResponse,
        // Do not blame the target for failures of the client or this node. Nor is it at fault if it
        // declines an upgrade (RFC 9110, section 7.8).
        RequestFailure::BadRequest(_)
        | RequestFailure::SlowRequest
        | RequestFailure::TooLarge
        | RequestFailure::HeadRejected
        | RequestFailure::Refused
        | RequestFailure::Overloaded
        | RequestFailure::ShareUsed(_)
        | RequestFailure::NoUpgrade => return RequestOutcome::Abandoned,
        // A relay's refusal does not make the target unreachable, because it concerns only one
        // rule. Either the relay lacks the rule, or the rule's health check fails there.
        RequestFailure::NoRelay | RequestFailure::NoTarget => AttemptFault::NoResponse,
        _ => AttemptFault::Unreachable,
    })
}

/// The outcome according to the response head. After a good head, the body can still change the
/// outcome.
pub(crate) fn of_head(status: StatusCode, fields: &HeaderMap, is_grpc: bool) -> RequestOutcome {
    match status.as_u16() {
        502..=504 => {
            let retry_after = headers::retry_after(status, fields);
            RequestOutcome::Failed(AttemptFault::Unavailable { retry_after })
        }
        500..=599 => RequestOutcome::Failed(AttemptFault::Application),
        400..=499 => RequestOutcome::Refused,
        _ if is_grpc => of_grpc_status(fields),
        _ => RequestOutcome::Good,
    }
}

/// The outcome of a TLS passthrough connection, according to the target's first byte. A TLS server
/// answers every hello, whereas a port forwarder in front of a dead process accepts the connection
/// and closes it.
pub(crate) fn of_answer_to_hello(first: Option<u8>, has_client_ended: bool) -> RequestOutcome {
    // These are the content types of TLS records (RFC 8446, section 5.1).
    const ALERT: u8 = 21;
    const HANDSHAKE: u8 = 22;

    match first {
        Some(HANDSHAKE) => RequestOutcome::Good,
        // An alert is not the target's failure, because the client may have offered nothing that
        // the target supports.
        Some(ALERT) => RequestOutcome::Refused,
        None if has_client_ended => RequestOutcome::Abandoned,
        _ => RequestOutcome::Failed(AttemptFault::NoResponse),
    }
}

/// Classifies what went wrong for the client of a finished request. The error status of a rule
/// without targets is intentional, so it is not a symptom.
#[inline]
pub(crate) fn symptom(
    record: &RequestRecord,
    method: &Method,
    has_targets: impl Fn() -> bool,
) -> Option<Symptom> {
    let refusal = record.refusal.map(|refusal| refusal.cause);
    match record.status {
        0 => record.hidden.or(Some(Symptom::of_leaving(record.duration))),
        503 if refusal == Some(RefusalCause::FairShare) => Some(Symptom::Refused),
        500.. if has_targets() || refusal == Some(RefusalCause::Overload) => Some(Symptom::Failed),
        _ if refusal.is_some() => Some(Symptom::Refused),
        400..=499 if has_targets() => Some(Symptom::Rejected),
        _ => record.hidden.or_else(|| shortfall(record, method)),
    }
}

/// Finds symptoms without an error status: an empty body, a target's redirect, or an unfinished
/// download. The rule's own redirects are intentional.
#[inline]
fn shortfall(record: &RequestRecord, method: &Method) -> Option<Symptom> {
    match (record.outcome, record.status) {
        (RecordedOutcome::Forwarded, 200) if record.sent == 0 && method == Method::GET => {
            Some(Symptom::Empty)
        }
        (RecordedOutcome::Forwarded, 301..=303 | 307 | 308) => Some(Symptom::Redirected),
        (RecordedOutcome::Cancelled, 200..) => {
            let waited = record.duration.saturating_sub(record.responded?);
            (Symptom::of_leaving(waited) != Symptom::Cancelled).then_some(Symptom::Unfinished)
        }
        _ => None,
    }
}

/// The outcome according to `grpc-status` in a head or in trailers. Codes that the caller may have
/// caused, such as an expired deadline or an unknown method, are refusals.
pub(crate) fn of_grpc_status(fields: &HeaderMap) -> RequestOutcome {
    match headers::grpc_status(fields).map(|status| status.as_bytes()) {
        None | Some(b"0") => RequestOutcome::Good,
        Some(b"14") => RequestOutcome::Failed(AttemptFault::Unavailable { retry_after: None }),
        // UNKNOWN, INTERNAL and DATA_LOSS.
        Some(b"2" | b"13" | b"15") => RequestOutcome::Failed(AttemptFault::Application),
        Some(_) => RequestOutcome::Refused,
    }
}

/// The outcome of a response whose body has ended with an error. The target is not blamed if the
/// client's upload has failed.
pub(crate) fn of_broken_body(error: &ExchangeError, has_upload_failed: bool) -> RequestOutcome {
    if has_upload_failed || error.is_request_error() || error.is_cancellation() {
        RequestOutcome::Good
    } else {
        RequestOutcome::Failed(AttemptFault::Application)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::moment::Moment;

    use super::*;

    #[test]
    fn flags_empty_redirected_and_unfinished_responses() {
        for (method, outcome, status, sent, seconds, expected) in [
            (Method::GET, RecordedOutcome::Forwarded, 200, 5, 60, None),
            (Method::GET, RecordedOutcome::Forwarded, 200, 0, 0, Some(Symptom::Empty)),
            (Method::HEAD, RecordedOutcome::Forwarded, 200, 0, 0, None),
            (Method::GET, RecordedOutcome::Forwarded, 302, 0, 0, Some(Symptom::Redirected)),
            (Method::GET, RecordedOutcome::Forwarded, 304, 0, 0, None),
            (Method::GET, RecordedOutcome::Local, 302, 0, 0, None),
            (Method::GET, RecordedOutcome::Cancelled, 200, 5, 3, Some(Symptom::Unfinished)),
            (Method::GET, RecordedOutcome::Cancelled, 200, 5, 0, None),
            (Method::GET, RecordedOutcome::Tunnelled, 101, 5, 60, None),
        ] {
            let (duration, responded) = (Duration::from_secs(seconds), Some(Duration::ZERO));
            let new = RequestRecord::new(Moment::START, http::Version::HTTP_11);
            let record = RequestRecord { outcome, status, sent, duration, responded, ..new };
            assert_eq!(symptom(&record, &method, || true), expected, "{method} {record:?}");
        }
    }
}
