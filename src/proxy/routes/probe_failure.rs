//! Why a probe of a health check has failed.

use std::fmt;
use std::time::Duration;

use http::StatusCode;
use tradewind_balancer::role::history::{CheckResult, RoleProbe};
use tradewind_model::rule::CheckOptions;

use crate::transport::failure::RequestFailure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeFailure {
    Status(StatusCode),
    NotServing,
    /// The response lacks the expected text. It is never shown, because it may hold secrets.
    UnexpectedAnswer,
    /// The server cannot answer a TCP probe at present, such as at its connection limit. Its role
    /// is then unknown, and its open connections still work.
    Busy,
    /// The server wants a password for a TCP probe, or does not accept the one that was sent.
    Unauthorized,
    TimedOut(Duration),
    NoResponse(RequestFailure),
}

impl ProbeFailure {
    /// What the failure means for an exclusive role. Unlike in `shows_role`, no 5xx states a role,
    /// because the check of a stopped database responds with the same 503 as that of a replica.
    pub(crate) fn for_election(self) -> RoleProbe {
        RoleProbe::Shows(match self {
            ProbeFailure::Status(status) if matches!(status.as_u16(), 401 | 408 | 429 | 500..) => {
                CheckResult::Error
            }
            ProbeFailure::NotServing | ProbeFailure::Unauthorized => CheckResult::Error,
            ProbeFailure::Status(_) | ProbeFailure::UnexpectedAnswer => CheckResult::Other,
            ProbeFailure::Busy => return RoleProbe::Busy,
            ProbeFailure::TimedOut(_)
            | ProbeFailure::NoResponse(RequestFailure::ConnectTimeout) => {
                return RoleProbe::TimedOut;
            }
            ProbeFailure::NoResponse(_) => CheckResult::Silent,
        })
    }

    /// Whether the application has answered the probe, and so is reported as having another role than
    /// `check` expects. The error of a web server in front of it, or a refused password, shows none.
    pub(crate) fn shows_role(self, check: &CheckOptions) -> bool {
        match self {
            ProbeFailure::Status(status) => match status.as_u16() {
                401 | 502 | 504 => false,
                500.. => check.expect_body.is_empty(),
                _ => true,
            },
            ProbeFailure::NotServing | ProbeFailure::UnexpectedAnswer => true,
            ProbeFailure::Busy | ProbeFailure::Unauthorized => false,
            ProbeFailure::TimedOut(_) | ProbeFailure::NoResponse(_) => false,
        }
    }
}

impl From<RequestFailure> for ProbeFailure {
    fn from(failure: RequestFailure) -> ProbeFailure {
        ProbeFailure::NoResponse(failure)
    }
}

impl fmt::Display for ProbeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProbeFailure::Status(status) => write!(f, "status {}", status.as_u16()),
            ProbeFailure::NotServing => f.write_str("the gRPC service does not report SERVING"),
            ProbeFailure::UnexpectedAnswer => {
                f.write_str("the response does not contain the expected text")
            }
            ProbeFailure::Busy => f.write_str("the server is at its connection limit, or busy"),
            ProbeFailure::Unauthorized => f.write_str("the server requires a valid password"),
            ProbeFailure::TimedOut(timeout) => write!(f, "no response within {timeout:?}"),
            ProbeFailure::NoResponse(failure) => f.write_str(&failure.cause().replace('_', " ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_a_web_server_state_no_role() {
        let by_body = CheckOptions { expect_body: "primary".into(), ..CheckOptions::default() };

        for (status, by_status_shows, by_body_shows) in
            [(404, true, true), (503, true, false), (502, false, false), (401, false, false)]
        {
            let failure = ProbeFailure::Status(StatusCode::from_u16(status).unwrap());

            assert_eq!(failure.shows_role(&CheckOptions::default()), by_status_shows, "{status}");
            assert_eq!(failure.shows_role(&by_body), by_body_shows, "{status}");
        }
    }
}
