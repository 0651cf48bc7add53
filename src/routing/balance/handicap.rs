//! Says in plain words why a target gets less traffic than its distance suggests.
//!
//! For people: no choice depends on it.

use std::fmt;

use tradewind_model::moment::Moment;

use super::choose::candidate::Candidate;
use super::estimate::Cost;
use super::estimate::distance::is_nearby;
use super::explain::Explained;
use super::state::cell::{Standing, TargetCell};

/// The main reason against a target.
#[derive(Clone, Copy, Debug, PartialEq)]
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
        let estimate = cell.general_estimate(now);
        Handicap::of(cell.standing(now), &estimate.cost())
    }

    /// Of each target of a rule that chooses by latency: why it gets no requests while a farther
    /// one of its set does. `is_rival` says whether two targets share their traffic.
    pub fn of_rule(
        all: &[Explained],
        is_rival: impl Fn(usize, usize) -> bool,
    ) -> Vec<Option<Handicap>> {
        let handicap = |(index, own): (usize, &Explained)| {
            let is_farther = |(at, other): (usize, &Explained)| {
                other.share > 0.0 && !is_nearby(other.net_ms, own.net_ms) && is_rival(index, at)
            };
            if own.share > 0.0 || !all.iter().enumerate().any(is_farther) {
                return None;
            }
            let otherwise = if own.standing == Standing::Unknown {
                Handicap::Unknown
            } else {
                Handicap::Outrun
            };
            Some(Handicap::of(own.standing, &own.cost).unwrap_or(otherwise))
        };
        all.iter().enumerate().map(handicap).collect()
    }

    /// Of each target of a rule that chooses by latency: why it gets clearly fewer requests for its weight
    /// than another one that is as near.
    pub fn beside_siblings(
        all: &[Explained],
        candidates: &[Candidate<'_>],
        is_rival: impl Fn(usize, usize) -> bool,
        now: Moment,
    ) -> Vec<Option<Handicap>> {
        let share = |at: usize| all[at].share / f64::from(candidates[at].weight.max(1));
        let handicap = |(index, own): (usize, &Explained)| {
            let is_preferred = |at: usize| {
                let net_ms = all[at].net_ms;
                share(index) < REDUCED_SHARE * share(at)
                    && is_nearby(own.net_ms, net_ms)
                    && is_nearby(net_ms, own.net_ms)
                    && is_rival(index, at)
            };
            let cell = candidates[index].cell;
            if own.standing != Standing::Ready || !(0..all.len()).any(is_preferred) {
                None
            } else if cell.hangs(now) {
                Some(Handicap::Stalled(own.cost.stall))
            } else if cell.errors(now).certain > 0.0 {
                let fails = cell.address.failures.share(now).certain > 0.0;
                Some(if fails { Handicap::Failing } else { Handicap::Refusing })
            } else {
                let factor = cell.address.slowness.load().exp();
                (factor * REDUCED_SHARE > 1.0).then_some(Handicap::Slower(factor))
            }
        };
        all.iter().enumerate().map(handicap).collect()
    }

    /// The part of the cost that adds most to it.
    fn of(standing: Standing, cost: &Cost) -> Option<Handicap> {
        match standing {
            Standing::Down => return Some(Handicap::Down),
            Standing::Ejected | Standing::HalfOpen => return Some(Handicap::Ejected),
            Standing::Ready | Standing::Unknown => {}
        }
        let added_by = |factor: f64| cost.svc * (1.0 - 1.0 / factor);
        let parts = [
            (cost.err, Handicap::Failing),
            (added_by(cost.price), Handicap::Slower(cost.price)),
            (added_by(cost.stall), Handicap::Stalled(cost.stall)),
            (cost.total - cost.est - cost.err, Handicap::Queue),
        ];
        let (added, handicap) = parts.into_iter().max_by(|a, b| a.0.total_cmp(&b.0))?;
        (added > MIN_ADDED_MS).then_some(handicap)
    }
}

impl fmt::Display for Handicap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Handicap::Down => f.write_str("it fails its health check"),
            Handicap::Ejected => f.write_str("it is ejected after several failures in a row"),
            Handicap::Unknown => f.write_str("it has not answered a request yet"),
            Handicap::Failing => f.write_str("some of its recent requests failed"),
            Handicap::Refusing => f.write_str("it answered many recent requests with a status 4xx"),
            Handicap::Stalled(factor) => write!(
                f,
                "it hangs or has become slow: its last requests took at least {factor:.1} times as \
                 long as usual"
            ),
            Handicap::Slower(factor) => {
                write!(f, "it takes {factor:.1} times as long as is usual for its rules")
            }
            Handicap::Queue => {
                f.write_str("it is busy: its latency grows with the requests in progress")
            }
            Handicap::Outrun => {
                f.write_str("a farther target is faster by more than the added distance")
            }
        }
    }
}

/// Less than this part of a sibling's share needs an explanation.
const REDUCED_SHARE: f64 = 0.7;
/// A smaller part of a cost is not worth a word.
const MIN_ADDED_MS: f64 = 5.0;
