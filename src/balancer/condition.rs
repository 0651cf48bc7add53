//! How a rule treats a target, as operators are told about it. No choice depends on it.

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use crate::choose::candidate::Candidate;

/// How a rule treats a target.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Condition {
    /// The target gets its share.
    Normal,
    /// It takes this multiple of the time of equally near targets, by the node's own measurements.
    Slow(f64),
    /// It has stopped answering.
    Hanging,
    /// It is ejected, or on trial after an ejection.
    Ejected,
    /// It fails its health check.
    Down,
}

impl Condition {
    /// The condition of a target. Only the latency policy `compares_speeds`.
    pub fn of(target: &Candidate<'_>, compares_speeds: bool, now: Moment) -> Condition {
        let slowness = &target.cell.address.slowness;
        match target.availability(now) {
            Availability::Down => Condition::Down,
            Availability::Ejected | Availability::HalfOpen => Condition::Ejected,
            _ if target.cell.is_reported_as_hanging(now) => Condition::Hanging,
            _ if compares_speeds && slowness.is_proven() => Condition::Slow(slowness.factor()),
            _ => Condition::Normal,
        }
    }
}
