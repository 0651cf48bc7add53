//! When a rule repeats a failed or late request: the settings under `retry`.

use std::time::Duration;

/// The retry policy of a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// The maximum number of attempts, including the first. 1 disables retries.
    pub attempts: u32,
    /// The failures that are retried.
    pub on: Vec<RetryOn>,
    /// The limit on the extra load from retries.
    pub budget: RetryBudget,
    /// Whether late requests are hedged. `None` leaves that to the rule's sites.
    pub hedge: Option<bool>,
    /// Additional methods that are safe to retry. If empty, those of the rule's sites apply.
    pub methods: Vec<String>,
    /// The gRPC status codes that are retried. If empty, those of the rule's sites apply.
    pub grpc_statuses: Vec<u16>,
}

impl Default for Retry {
    fn default() -> Self {
        Retry {
            attempts: 2,
            on: vec![RetryOn::ConnectFailure],
            budget: RetryBudget::default(),
            hedge: None,
            methods: Vec::new(),
            grpc_statuses: Vec::new(),
        }
    }
}

/// A kind of failure that can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryOn {
    /// Connecting failed, so nothing was sent.
    ConnectFailure,
    /// HTTP/2 REFUSED_STREAM: nothing was processed.
    RefusedStream,
    /// The target responded with this status.
    Status(u16),
}

/// Limits the retries of a rule to a share of its requests.
#[derive(Clone, Debug, PartialEq)]
pub struct RetryBudget {
    /// The allowed retries as a share of the requests in `window`, from 0.0 to 1.0.
    pub ratio: f64,
    /// The retries per second that are allowed regardless of `ratio`.
    pub min_per_second: u32,
    /// The period over which requests and retries are counted.
    pub window: Duration,
}

impl Default for RetryBudget {
    fn default() -> Self {
        RetryBudget { ratio: 0.2, min_per_second: 10, window: Duration::from_secs(10) }
    }
}
