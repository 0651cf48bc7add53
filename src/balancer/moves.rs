//! The moves of a rule's requests between localities, as operators are told about them.

use tradewind_model::moment::Moment;
use tradewind_model::rule::sets::SetNumber;

/// A change of the locality that a rule prefers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Move {
    /// When the move was noticed. That is up to a second after the last request to `from`.
    pub at: Moment,
    /// Why the requests moved.
    pub reason: MoveReason,
    /// The locality that was preferred before.
    pub from: Side,
    /// The locality that is preferred now.
    pub to: Side,
}

/// One of the two localities of a move, as the choice saw it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Side {
    /// The set of its targets.
    pub set: Option<SetNumber>,
    /// The hash of its region's name, or 0.
    pub region: u32,
    /// Whether its targets are those in the node's zone.
    pub is_own_zone: bool,
    /// The round trip.
    pub net_ms: f64,
    /// The expected latency, including the round trip. `None` if no target was eligible.
    pub expected_ms: Option<f64>,
    /// Whether the expected service time is the rule's mean, for lack of samples.
    pub is_assumed: bool,
}

/// Why a rule's requests moved.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MoveReason {
    /// The new locality is nearer, and fast enough.
    Nearer,
    /// The old locality is slower.
    Slower,
    /// Requests queue in the old locality, whose best target has this many.
    Queue(u32),
    /// This share of the old locality's requests ends in errors that the others avoid.
    Errors(f64),
    /// The old locality has stopped answering.
    Hangs,
    /// The targets of the old locality are at the request limit of their slow start.
    SlowStart,
    /// The old locality has no eligible target.
    Unavailable,
}
