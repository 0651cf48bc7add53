//! Rate limits, and the usage reports with which nodes share a limit across the fleet.

use std::time::Duration;

use crate::ids::NodeId;

/// The time within which usage of a shared limit is expected to reach all nodes. It allows for 100
/// ms each at the node and the orchestrator, two intercontinental hops, and a margin.
pub const REPORT_DELAY_MAX: Duration = Duration::from_secs(1);

/// The rate and burst size of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// The number of requests allowed in each `window`, at least 1.
    pub count: u32,
    /// The time unit of the limit.
    pub window: Duration,
    /// The number of requests allowed at once after an idle period, at least 1.
    pub burst: u32,
}

/// Identifies a rate limit bucket. It is a hash of the limit and the client, and is equal at every
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub [u8; 16]);

/// The requests counted against one bucket during a reporting period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The id of the bucket.
    pub bucket: BucketId,
    /// The bucket's limit, for nodes that have not seen this client yet.
    pub limit: RateLimit,
    /// The number of admitted requests.
    pub passed: u32,
    /// The number of all requests, admitted or refused.
    pub tried: u32,
}

/// One node's report of its recent usage of shared rate limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageReport {
    /// The reporting node.
    pub node: NodeId,
    /// When the node's process started, in milliseconds since 1970.
    pub started: u64,
    /// A sequence number by which receivers detect duplicate reports. It is `started` plus the
    /// process's uptime in milliseconds.
    pub number: u64,
    /// The usage, with one entry for each bucket.
    pub usage: Vec<Usage>,
}

/// The combined usage of shared rate limits at all nodes except the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OthersUsage {
    /// The usage, with one entry for each bucket.
    pub usage: Vec<Usage>,
    /// The orchestrator's monotonic clock when it summed the reports, if reported.
    pub uptime: Option<Duration>,
}

/// How much of a bucket is used, as it is stored on disk or copied to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketLevel {
    /// The id of the bucket.
    pub bucket: BucketId,
    /// The bucket's limit.
    pub limit: RateLimit,
    /// Whether the fleet shares the limit.
    pub is_shared: bool,
    /// The time until the bucket is full again.
    pub remaining: Duration,
}

impl UsageReport {
    /// The uptime of the node's process at the time of the report. Returns `None` if `number` does
    /// not encode it.
    pub fn uptime(&self) -> Option<Duration> {
        self.number.checked_sub(self.started).map(Duration::from_millis)
    }
}

impl RateLimit {
    /// The time between two requests at this rate.
    pub fn interval(&self) -> Duration {
        self.window / self.count.max(1)
    }

    /// How long an empty bucket takes to fill.
    pub fn filling(&self) -> Duration {
        self.interval() * self.burst
    }

    /// The used share of a bucket that needs `remaining` to refill. It is above 1 if the bucket is
    /// overdrawn.
    pub fn used_part(&self, remaining: Duration) -> f64 {
        remaining.div_duration_f64(self.filling().max(Duration::from_nanos(1)))
    }
}
