//! How an attempt ended at its response head. Nodes use `RequestOutcome`, which also covers refusals
//! and the response body.

use std::time::Duration;

use tradewind_model::reports::outcome::{Fault, RequestOutcome};

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A response head came, and it does not count as a failure.
    Success,
    /// A 5xx, a reset, no connection. No latency sample: a fast failure is not a fast target.
    ServerFailure {
        /// What the target asked for.
        retry_after: Option<Duration>,
    },
    /// No response head in time.
    TimedOut,
    /// The client went away first.
    Aborted,
    /// No response head in the time that the client, or the rest of the exchange, had: less than
    /// the rule gives a target. A failure only where it usually answers long before that.
    CutShort,
}

impl Outcome {
    /// Only errors of the application are witnessed.
    pub(super) fn convert(self, is_witnessed: bool) -> RequestOutcome {
        RequestOutcome::Failed(match self {
            Outcome::Success => return RequestOutcome::Good,
            Outcome::Aborted => return RequestOutcome::Abandoned,
            Outcome::ServerFailure { .. } if is_witnessed => Fault::Application,
            Outcome::ServerFailure { retry_after: None } => Fault::NoResponse,
            Outcome::ServerFailure { retry_after } => Fault::Unavailable { retry_after },
            Outcome::TimedOut => Fault::TimedOut,
            Outcome::CutShort => Fault::CutShort,
        })
    }
}
