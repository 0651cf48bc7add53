//! Why a probe of a health check has failed.

use std::fmt;
use std::time::Duration;

use http::StatusCode;

use crate::transport::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeFailure {
    Status(StatusCode),
    NotServing,
    TimedOut(Duration),
    NoResponse(Failure),
}

impl From<Failure> for ProbeFailure {
    fn from(failure: Failure) -> ProbeFailure {
        ProbeFailure::NoResponse(failure)
    }
}

impl fmt::Display for ProbeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeFailure::Status(status) => write!(f, "status {}", status.as_u16()),
            ProbeFailure::NotServing => f.write_str("the gRPC service does not report SERVING"),
            ProbeFailure::TimedOut(timeout) => write!(f, "no response within {timeout:?}"),
            ProbeFailure::NoResponse(failure) => f.write_str(&failure.cause().replace('_', " ")),
        }
    }
}
