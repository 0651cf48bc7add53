//! What a node reports to its peers about the targets it has measured.
//!
//! The numbers are not validated, and may be implausible. The receiver clamps them, decays them by
//! age and weights them.

use std::net::IpAddr;

use crate::words;

/// What one node knows about the latency of one target.
#[derive(Clone, Debug, PartialEq)]
pub struct LatencyInfoRow {
    /// The target's address as `TargetAddress` shows it.
    pub target: String,
    /// Time to the response head, in milliseconds.
    pub latency_ms: f64,
    /// The part of the latency that is spent on the network, in milliseconds.
    pub net_ms: f64,
    /// The part of the latency that is spent in the target, in milliseconds.
    pub svc_ms: f64,
    /// Share of failures, 0 to 1.
    pub err: f64,
    /// How far the numbers can be relied on, 0 to 1.
    pub confidence: f64,
    /// The number of samples behind the estimate.
    pub samples: u64,
    /// The age of the last sample at the time of the report, in milliseconds.
    pub age_ms: u64,
    /// Where the numbers come from.
    pub source: LatencySource,
}

/// The state of one replica of a target whose name resolves to several addresses.
#[derive(Clone, Debug, PartialEq)]
pub struct AddressLatency {
    /// The replica's IP address.
    pub address: IpAddr,
    /// Whether the replica may receive requests.
    pub state: Availability,
    /// Time to the response head, in milliseconds. `None` until it is measured.
    pub latency_ms: Option<f64>,
}

words! {
    /// Whether a target may receive requests.
    pub enum Availability {
        /// The target is in service.
        Ready = "ready",
        /// The target has no estimate yet, and receives one request at a time.
        Unknown = "unknown",
        /// The pause of an ejection has ended. The next request decides whether the target returns.
        HalfOpen = "half_open",
        /// The target has failed too often, and is out of service for a pause.
        Ejected = "ejected",
        /// The target fails the rule's health check.
        Down = "down",
    }

    /// Where an estimate comes from.
    pub enum LatencySource {
        /// The node measured its own requests.
        Measured = "measured",
        /// Peers reported the latency.
        Peer = "peer",
        /// The estimate is the rule's latency hint, or the default.
        Default = "default",
    }
}
