//! What a node's load balancer has learnt, in the form in which a hot restart passes it on.
//!
//! The values come from a file, so the balancer clamps them when it takes them over.

use crate::ids::RuleId;
use crate::moment::WallTime;

/// The estimates of one node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Estimates {
    /// When they were read.
    pub time: WallTime,
    /// The targets that have been measured or considered.
    pub targets: Vec<TargetEstimates>,
    /// The rules with recent requests and several targets.
    pub rules: Vec<RuleEstimates>,
}

/// The distance and speed of one target or replica.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TargetEstimates {
    /// A hash of the target's URL and of the replica's address.
    pub identity: u64,
    /// The round trip, if a connection has measured it.
    pub round_trip_ms: Option<f32>,
    /// The mean time to the response head, if the node has measured it lately.
    pub mean_ms: Option<f32>,
    /// The mean of ln(service time / median of the rule).
    pub slowness: f32,
    /// The variance of that logarithm.
    pub slowness_variance: f32,
    /// The number of samples behind `slowness`.
    pub samples: u32,
    /// Whether the target has failed or hung lately.
    pub was_unhealthy: bool,
}

/// The estimates of one rule.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleEstimates {
    /// The id of the rule.
    pub rule: RuleId,
    /// What the rule has learnt from its own requests.
    pub own: TrafficEstimates,
    /// What the quiet rules with the same targets have learnt together. Only one of them has it.
    pub of_group: Option<TrafficEstimates>,
}

/// What the requests of a rule, or of a group of rules, have shown.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TrafficEstimates {
    /// The service times to the response head.
    pub heads: ServiceTimes,
    /// The service times to the end of the response.
    pub responses: ServiceTimes,
    /// The mean time between requests.
    pub request_interval_ms: f32,
    /// The localities, the nearest first.
    pub localities: Vec<LocalityEstimates>,
}

/// A distribution of service times.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceTimes {
    /// A time in each bucket of the histogram that has samples.
    pub times_ms: Vec<f32>,
    /// The samples of these buckets.
    pub counts: Vec<u32>,
    /// The mean without long polls.
    pub mean_ms: f32,
    /// The variance without long polls.
    pub variance: f32,
}

/// The recent requests of a rule at the targets of one set and region that are about equally far away.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LocalityEstimates {
    /// The number of the set, or 0 if the rule has only one.
    pub set: u16,
    /// A hash of the region's name, or 0.
    pub region: u32,
    /// Whether the targets are those in the node's zone.
    pub is_own_zone: bool,
    /// The round trip to the first target.
    pub round_trip_ms: f32,
    /// The completed requests, the oldest first.
    pub samples: Vec<LocalitySample>,
    /// The pause between explorations.
    pub backoff_ms: f32,
    /// The explorations that have not waited for a full budget.
    pub early_shots: u32,
}

/// One completed request.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LocalitySample {
    /// Its service time.
    pub service_ms: f32,
    /// The other requests at its target.
    pub others: u32,
    /// The number of its rule within the group, or 0.
    pub member: u16,
}
