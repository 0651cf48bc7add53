//! Limits on the rate of requests, and what nodes tell each other about those that the fleet shares.

use std::time::Duration;

use crate::ids::NodeId;

/// The time within which the use of a shared limit is expected to be known at all nodes: 100 ms each at
/// the node and at the orchestrator, two intercontinental hops, and a reserve.
pub const REPORT_DELAY_MAX: Duration = Duration::from_secs(1);

/// How many requests are let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Requests in `window`; at least one.
    pub count: u32,
    /// The time unit of the limit.
    pub window: Duration,
    /// Requests at once, after a time without any; at least one.
    pub burst: u32,
}

/// Names the bucket of one client of one limit: a hash, the same at every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub [u8; 16]);

/// What was let in and attempted of a bucket in some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Which bucket.
    pub bucket: BucketId,
    /// Its limit, for nodes that have not seen this client.
    pub limit: RateLimit,
    /// Requests that were let in.
    pub passed: u32,
    /// All requests.
    pub tried: u32,
}

/// What one node has to say at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageReport {
    /// Which node.
    pub node: NodeId,
    /// When its process began, in milliseconds since 1970.
    pub started: u64,
    /// Rises with each report of this process, so that a report that arrives twice is recognised. It is
    /// `started` plus the milliseconds since then; release 870e675 counts from 1.
    pub number: u64,
    /// Each bucket once.
    pub usage: Vec<Usage>,
}

/// What all other nodes of a fleet have used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OthersUsage {
    /// How many nodes the fleet has. Only nodes of release 870e675 use it.
    pub nodes: u32,
    /// Each bucket once.
    pub usage: Vec<Usage>,
    /// The monotonic clock of the orchestrator when it summed up the reports, if it sends it.
    pub uptime: Option<Duration>,
}

/// How much of a bucket is used, as it is stored on disk or copied to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketLevel {
    /// Which bucket.
    pub bucket: BucketId,
    /// Its limit.
    pub limit: RateLimit,
    /// Whether the fleet shares the limit.
    pub is_shared: bool,
    /// How long the bucket takes to fill.
    pub remaining: Duration,
}

impl UsageReport {
    /// The age of the node's process when it made the report, if the report says so.
    pub fn uptime(&self) -> Option<Duration> {
        self.number.checked_sub(self.started).map(Duration::from_millis)
    }
}

impl RateLimit {
    /// From one request to the next, at this rate.
    pub fn interval(&self) -> Duration {
        self.window / self.count.max(1)
    }

    /// How long an empty bucket takes to fill.
    pub fn filling(&self) -> Duration {
        self.interval() * self.burst
    }

    /// The part of a bucket that is used if it needs this time to fill; above 1 if it is overdrawn.
    pub fn used_part(&self, remaining: Duration) -> f64 {
        remaining.div_duration_f64(self.filling().max(Duration::from_nanos(1)))
    }
}
