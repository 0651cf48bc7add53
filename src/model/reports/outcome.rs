//! How an attempt at a target has ended. A request ends as its last attempt does.

use std::time::Duration;

/// The outcome of an attempt, which is known once its response has ended or has shown an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    /// The response had no error, as far as the client has read it.
    Good,
    /// A status 4xx, or a gRPC status that the caller may have caused.
    Refused,
    /// The target has failed.
    Failed(AttemptFault),
    /// The client left before the response head, or the node itself ended the attempt.
    Abandoned,
}

/// How a target has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptFault {
    /// No connection could be established. This affects all rules that use the target.
    Unreachable,
    /// The connection ended without a valid response head.
    NoResponse,
    /// There was no response head in the time that the rule allows.
    TimedOut,
    /// The client's or the request's deadline expired before the response head, and before the
    /// rule's timeout.
    CutShort,
    /// A status 502, 503 or 504, or gRPC's UNAVAILABLE.
    Unavailable {
        /// The pause that the target has asked for.
        retry_after: Option<Duration>,
    },
    /// Any other server error, or a truncated body. The fault may be limited to one URL.
    Application,
}
