//! The released `Handicap`.

use std::fmt;

use tradewind_model::moment::Moment;

use super::cell::TargetCell;
use crate::balance::explain::Explained;
use crate::balance::penalty_reason::PenaltyReason as Inner;

/// The main reason why a target is avoided.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Handicap {
    /// The target fails its health check.
    Down,
    /// The target is ejected, or on trial after an ejection.
    Ejected,
    /// The target has not answered a request yet.
    Unknown,
    /// Some requests to the target fail.
    Failing,
    /// The target answers many requests with a 4xx status.
    Refusing,
    /// The target's recent or pending requests are slower than usual by at least this factor.
    Stalled(f64),
    /// The target has been slower than the other targets by this factor for a while.
    Slower(f64),
    /// Requests are queueing at the target.
    Queue,
    /// The target is healthy, but a more distant target is faster.
    Outrun,
}

impl Handicap {
    /// The handicap of a target across all of its rules. Returns `None` if it performs as well as
    /// its distance allows.
    pub fn of_target(cell: &TargetCell, now: Moment) -> Option<Handicap> {
        Inner::of_target(&cell.inner, now).map(Handicap::from_inner)
    }

    /// For each target of a rule that balances by latency, why it gets no requests while a more
    /// distant target of its set does. `is_rival` returns whether two targets share their traffic.
    pub fn of_rule(
        all: &[Explained],
        is_rival: impl Fn(usize, usize) -> bool,
    ) -> Vec<Option<Handicap>> {
        Inner::of_rule(all, is_rival).into_iter().map(|it| it.map(Handicap::from_inner)).collect()
    }

    fn from_inner(inner: Inner) -> Handicap {
        match inner {
            Inner::Down => Handicap::Down,
            Inner::Ejected => Handicap::Ejected,
            Inner::Failing => Handicap::Failing,
            Inner::Refusing => Handicap::Refusing,
            Inner::Stalled(factor) => Handicap::Stalled(factor),
            Inner::Slower(factor) | Inner::Reserve(factor) => Handicap::Slower(factor),
            Inner::Queue => Handicap::Queue,
            Inner::Outrun => Handicap::Outrun,
        }
    }
}

impl fmt::Display for Handicap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = match *self {
            Handicap::Down => Inner::Down,
            Handicap::Ejected => Inner::Ejected,
            Handicap::Unknown => return f.write_str("it has not answered a request yet"),
            Handicap::Failing => Inner::Failing,
            Handicap::Refusing => Inner::Refusing,
            Handicap::Stalled(factor) => Inner::Stalled(factor),
            Handicap::Slower(factor) => Inner::Slower(factor),
            Handicap::Queue => Inner::Queue,
            Handicap::Outrun => Inner::Outrun,
        };
        inner.fmt(f)
    }
}
