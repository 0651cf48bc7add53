//! What a node reports besides the fields of `Report` and `TrafficSummary`, whose shapes are released.

use std::time::Duration;

use super::follow::RejectedRule;
use super::head::Position;
use super::ids::NodeId;
use crate::outcome_counts::OutcomeSummary;

/// The further fields of a report. All are empty in reports of earlier releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportDetails {
    /// Other nodes whose own reports may not arrive.
    pub sightings: Vec<Sighting>,
    /// Whether the node stays drained after a restart.
    pub keeps_drain: Option<bool>,
    /// How far its clock was ahead of the newest beacon when that arrived.
    pub ahead_of_beacon_ms: Option<i64>,
    /// Only beside a summary of traffic.
    pub outcomes: Option<Box<OutcomeSummary>>,
}

/// What a node has said about itself in a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The node.
    pub node: NodeId,
    /// The time since it said so.
    pub age: Duration,
    /// The revision that is in force there; only known to be stored if `rejected` is unknown.
    pub position: Position,
    /// The rules that it has rejected. A sighting without this list is unconfirmed.
    pub rejected: Option<Vec<RejectedRule>>,
    /// Whether it has an alarm.
    pub has_alarm: bool,
}

/// The sightings in one message.
pub const MAX_SIGHTINGS: usize = 256;
/// The rejected rules of all sightings in one message. Sightings beyond that become unconfirmed.
pub const MAX_SIGHTED_REJECTIONS: usize = 64;
/// An older sighting is ignored. A node without a stream sends a digest about once a second.
pub const SIGHTING_TTL: Duration = Duration::from_secs(10);
