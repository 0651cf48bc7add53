//! Decides the outcome of an attempt: from a failure, from the response head, or from the end of the body.

use http::{HeaderMap, StatusCode};
use tradewind_model::reports::outcome::{Fault, RequestOutcome};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_platform::telemetry::request_record::RequestRecord;

use crate::transport::exchange_error::ExchangeError;
use crate::transport::failure::Failure;
use crate::transport::headers;

/// Of an attempt without a response. `is_cut_short`: the target had less time than its rule allows.
pub(crate) fn of_failure(failure: Failure, is_cut_short: bool) -> RequestOutcome {
    RequestOutcome::Failed(match failure {
        Failure::ResponseTimeout | Failure::ConnectTimeout if is_cut_short => Fault::CutShort,
        Failure::ResponseTimeout => Fault::TimedOut,
        Failure::ConnectionEnded | Failure::BadResponse | Failure::HeadTooLarge => {
            Fault::NoResponse
        }
        // The client is to blame, or this node lacks something. A target need not support an upgrade
        // (RFC 9110, section 7.8).
        Failure::BadRequest(_)
        | Failure::SlowRequest
        | Failure::TooLarge
        | Failure::Refused
        | Failure::Overloaded
        | Failure::NoUpgrade => return RequestOutcome::Abandoned,
        // Relays refuse by rule: they lack it, or its health check fails there.
        Failure::NoRelay | Failure::NoTarget => Fault::NoResponse,
        _ => Fault::Unreachable,
    })
}

/// As far as the head shows it. After a good head the body decides.
pub(crate) fn of_head(status: StatusCode, fields: &HeaderMap, is_grpc: bool) -> RequestOutcome {
    match status.as_u16() {
        502..=504 => {
            let retry_after = headers::retry_after(status, fields);
            RequestOutcome::Failed(Fault::Unavailable { retry_after })
        }
        500..=599 => RequestOutcome::Failed(Fault::Application),
        400..=499 => RequestOutcome::Refused,
        _ if is_grpc => of_grpc_status(fields),
        _ => RequestOutcome::Good,
    }
}

/// What went wrong for the client of a request that has ended. A rule without targets responds with its
/// status on purpose.
#[inline]
pub(crate) fn symptom(record: &RequestRecord, has_targets: impl Fn() -> bool) -> Option<Symptom> {
    let refusal = record.refusal.map(|refusal| refusal.cause);
    match record.status {
        0 => record.hidden.or(Some(Symptom::of_leaving(record.duration))),
        500.. if has_targets() || refusal == Some(RefusalCause::Overload) => Some(Symptom::Failed),
        _ if refusal.is_some() => Some(Symptom::Refused),
        400..=499 if has_targets() => Some(Symptom::Rejected),
        _ => record.hidden,
    }
}

/// By the gRPC status in a head or in trailers. Codes that the caller may have caused are refusals,
/// such as its own deadline or an unknown method.
pub(crate) fn of_grpc_status(fields: &HeaderMap) -> RequestOutcome {
    match fields.get("grpc-status").map(|status| status.as_bytes()) {
        None | Some(b"0") => RequestOutcome::Good,
        Some(b"14") => RequestOutcome::Failed(Fault::Unavailable { retry_after: None }),
        // UNKNOWN, INTERNAL and DATA_LOSS.
        Some(b"2" | b"13" | b"15") => RequestOutcome::Failed(Fault::Application),
        Some(_) => RequestOutcome::Refused,
    }
}

/// Of a response whose body has ended with an error. `has_upload_failed`: the client has caused that.
pub(crate) fn of_broken_body(error: &ExchangeError, has_upload_failed: bool) -> RequestOutcome {
    if has_upload_failed || error.is_requests() || error.is_cancellation() {
        RequestOutcome::Good
    } else {
        RequestOutcome::Failed(Fault::Application)
    }
}
