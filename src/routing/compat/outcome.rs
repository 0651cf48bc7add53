//! How an attempt ended at its response head. Nodes use `RequestOutcome`, which also covers refusals
//! and the response body.

use std::time::Duration;

use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A response head arrived, and its status is not a failure.
    Success,
    /// A 5xx status, a reset or a failure to connect. It yields no latency sample, because failing
    /// quickly does not make a target fast.
    ServerFailure {
        /// The pause that the target requested with `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// No response head arrived in time.
    TimedOut,
    /// The client left before the response head.
    Aborted,
    /// The client's or the request's deadline expired before the rule's timeout. This is a failure
    /// only if the target usually responds much sooner.
    CutShort,
}

impl Outcome {
    /// Converts to the internal outcome. `is_witnessed` means that the client which received the
    /// error was recorded, which happens only for application errors.
    pub(super) fn convert(self, is_witnessed: bool) -> RequestOutcome {
        RequestOutcome::Failed(match self {
            Outcome::Success => return RequestOutcome::Good,
            Outcome::Aborted => return RequestOutcome::Abandoned,
            Outcome::ServerFailure { .. } if is_witnessed => AttemptFault::Application,
            Outcome::ServerFailure { retry_after: None } => AttemptFault::NoResponse,
            Outcome::ServerFailure { retry_after } => AttemptFault::Unavailable { retry_after },
            Outcome::TimedOut => AttemptFault::TimedOut,
            Outcome::CutShort => AttemptFault::CutShort,
        })
    }
}
