//! gRPC calls: HTTP/2 requests with deadlines and errors of their own.
//!
//! Follows the gRPC over HTTP/2 protocol: `grpc-timeout` limits the wait for a response, and errors
//! of the proxy itself are sent as a gRPC status.

use std::time::Duration;

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode, Version, request};
use tradewind_model::protocol::grpc_timeout;

use crate::transport::bodies::body::BodyError;
use crate::transport::failure::{DelegationFault, RequestFailure};
use crate::transport::fields::headers::{GRPC_STATUS, grpc_status};

const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// The largest number in `grpc-timeout`, which has at most eight digits.
const MAX_TIMEOUT_COUNT: u128 = 99_999_999;

/// A gRPC call, as its head describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// The caller's `grpc-timeout`, if it sent one.
    pub(crate) timeout: Option<Duration>,
}

impl Call {
    /// Returns `None` unless the request is a gRPC call.
    pub(crate) fn of(parts: &request::Parts) -> Option<Call> {
        is_call(parts).then(|| Call { timeout: timeout(&parts.headers) })
    }
}

pub(crate) fn is_call(parts: &request::Parts) -> bool {
    parts.version >= Version::HTTP_2
        && parts.headers.get(CONTENT_TYPE).is_some_and(|kind| {
            kind.as_bytes().strip_prefix(b"application/grpc").is_some_and(|rest| {
                // Exclude `application/grpc-web`, which has another body format.
                rest.first().is_none_or(|next| matches!(next, b'+' | b';'))
            })
        })
}

fn timeout(headers: &HeaderMap) -> Option<Duration> {
    grpc_timeout::parse(headers.get(GRPC_TIMEOUT)?.as_bytes())
}

/// Subtracts the time that has passed from `grpc-timeout`, which has to stay positive.
pub(crate) fn shorten_timeout(headers: &mut HeaderMap, elapsed: Duration) {
    let Some(left) = timeout(headers).map(|whole| whole.saturating_sub(elapsed)) else { return };

    let seconds = u128::from(left.as_secs());
    let counts = [
        (left.as_micros().max(1), 'u'),
        (left.as_millis(), 'm'),
        (seconds, 'S'),
        (seconds / 3_600, 'H'),
    ];

    let finest = counts.into_iter().find(|(count, _)| *count <= MAX_TIMEOUT_COUNT);
    if let Some(Ok(value)) = finest.map(|(count, unit)| format!("{count}{unit}").parse()) {
        headers.insert(GRPC_TIMEOUT, value);
    }
}

/// Converts an error response into a trailers-only gRPC response. `overdue` is true if the caller's
/// deadline has passed.
///
/// A 421 is left unchanged, so that the client retries on another connection.
pub(crate) fn convert_error<B: Default>(
    response: &mut Response<B>,
    failure: RequestFailure,
    overdue: bool,
) {
    if failure.status() == StatusCode::MISDIRECTED_REQUEST {
        return;
    }

    *response.status_mut() = StatusCode::OK;
    *response.body_mut() = B::default();

    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(GRPC_STATUS, HeaderValue::from(status(failure, overdue)));
    headers.insert(GRPC_MESSAGE, HeaderValue::from_static(failure.detail()));
}

/// Builds the trailers for a call whose response has broken off. Callers would treat a stream reset
/// as INTERNAL, which they do not retry.
pub(crate) fn trailers_of(error: &BodyError) -> HeaderMap {
    let (status, message) = match error {
        BodyError::Late => (DEADLINE_EXCEEDED, "the call exceeded the proxy's timeout"),
        BodyError::Idle => (UNAVAILABLE, "the target exceeded the proxy's idle timeout"),
        BodyError::Exchange(error) if error.is_cancellation() => {
            (CANCELLED, "the target cancelled the call")
        }
        BodyError::Exchange(error) if error.is_malformed() => {
            (INTERNAL, RequestFailure::BadResponse.detail())
        }
        _ => (UNAVAILABLE, "the target's response was interrupted"),
    };

    HeaderMap::from_iter([
        (GRPC_STATUS, status.into()),
        (GRPC_MESSAGE, HeaderValue::from_static(message)),
    ])
}

/// The gRPC status of a call that has ended with its response head. If `grpc-status` is missing,
/// 429 and 502 to 504 mean UNAVAILABLE, as they do for gRPC clients.
pub(crate) fn status_of_head(status: StatusCode, headers: &HeaderMap) -> Option<u16> {
    stated_status(headers).or(matches!(status.as_u16(), 429 | 502..=504).then_some(UNAVAILABLE))
}

/// The value of `grpc-status` in a head or in trailers.
pub(crate) fn stated_status(fields: &HeaderMap) -> Option<u16> {
    grpc_status(fields)?.to_str().ok()?.parse().ok()
}

pub(crate) fn status(failure: RequestFailure, overdue: bool) -> u16 {
    match failure {
        RequestFailure::ResponseTimeout => DEADLINE_EXCEEDED,
        // A connect timeout is DEADLINE_EXCEEDED only after the caller's deadline. Before it, the
        // status is UNAVAILABLE, because nothing was sent and the caller may retry.
        RequestFailure::ConnectTimeout if overdue => DEADLINE_EXCEEDED,
        RequestFailure::NoRoute | RequestFailure::MethodRefused => UNIMPLEMENTED,
        RequestFailure::BadRequest(_)
        | RequestFailure::Internal
        | RequestFailure::Loop
        | RequestFailure::BadResponse => INTERNAL,
        RequestFailure::NotDelegated(
            fault @ (DelegationFault::Forbidden | DelegationFault::NotFound),
            _,
        ) => status(fault.like(), overdue),
        RequestFailure::SlowRequest => CANCELLED,
        // Callers take this as a reason to get new credentials.
        RequestFailure::Denied(StatusCode::UNAUTHORIZED) => UNAUTHENTICATED,
        RequestFailure::Denied(_) | RequestFailure::CertificateRefused | RequestFailure::Closed => {
            PERMISSION_DENIED
        }
        // Do not use UNAVAILABLE, which invites a retry that would fail in the same way.
        RequestFailure::TooLarge | RequestFailure::TargetTooLong | RequestFailure::HeadRejected => {
            RESOURCE_EXHAUSTED
        }
        _ => UNAVAILABLE,
    }
}

const CANCELLED: u16 = 1;
const DEADLINE_EXCEEDED: u16 = 4;
const PERMISSION_DENIED: u16 = 7;
const RESOURCE_EXHAUSTED: u16 = 8;
const UNIMPLEMENTED: u16 = 12;
const INTERNAL: u16 = 13;
const UNAVAILABLE: u16 = 14;
const UNAUTHENTICATED: u16 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortened_grpc_timeout_stays_positive_within_eight_digits() {
        for (whole, left) in [
            ("2S", "1750000u"),
            ("1H", "3599750m"),
            ("100H", "359999S"),
            ("99999999H", "99999998H"),
            ("1m", "1u"),
        ] {
            let mut headers =
                HeaderMap::from_iter([(GRPC_TIMEOUT, HeaderValue::from_static(whole))]);
            shorten_timeout(&mut headers, Duration::from_millis(250));
            assert_eq!(headers[GRPC_TIMEOUT], left);
        }
    }

    #[test]
    fn parses_grpc_timeout_header() {
        let read = |text: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(GRPC_TIMEOUT, HeaderValue::from_static(text));
            timeout(&headers)
        };
        assert_eq!(read("2H"), Some(Duration::from_hours(2)));
        assert_eq!(read("99999999H").map(|long| long.as_secs()), Some(99_999_999 * 3_600));
        assert_eq!(read("150m"), Some(Duration::from_millis(150)));
        assert_eq!(read("0u"), Some(Duration::ZERO));
        for odd in ["", "5", "m", "-1S", "100000000S", "1s", "1 S", "+1S"] {
            assert_eq!(read(odd), None, "{odd}");
        }
    }
}
