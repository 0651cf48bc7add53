//! The released `Handicap`.

use std::fmt;

use tradewind_model::moment::Moment;

use super::cell::TargetCell;
use crate::balance::explain::Explained;
use crate::balance::handicap::Handicap as Inner;

/// The main reason against a target.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum Handicap {
    /// It fails its health check.
    Down,
    /// It is ejected, or on trial after that.
    Ejected,
    /// It has not answered a request yet.
    Unknown,
    /// Some of its requests fail.
    Failing,
    /// It answers many requests with a status 4xx.
    Refusing,
    /// Its last requests took at least so many times as long as usual, or still do.
    Stalled(f64),
    /// It has taken so many times as long as the other targets for a while.
    Slower(f64),
    /// Requests wait there.
    Queue,
    /// Nothing is wrong with it, but a farther target is faster.
    Outrun,
}

impl Handicap {
    /// Of a target as all its rules see it; none if it is as good as its distance.
    pub fn of_target(cell: &TargetCell, now: Moment) -> Option<Handicap> {
        Inner::of_target(&cell.inner, now).map(Handicap::from_inner)
    }

    /// Of each target of a rule that chooses by latency: why it gets no requests while a farther
    /// one of its set does. `is_rival` says whether two targets share their traffic.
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
            Inner::Slower(factor) => Handicap::Slower(factor),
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
