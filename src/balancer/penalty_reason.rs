//! Explains in plain words why a target receives less traffic than its distance suggests.
//!
//! The result is only displayed. No choice depends on it.

use std::fmt;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use super::choose::candidate::Candidate;
use super::estimate::distance::is_nearby;
use super::estimate::{Cost, Estimate};
use super::explain::Explained;
use super::state::cell::TargetCell;

/// The main reason why a target receives less traffic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PenaltyReason {
    /// The target fails its health check.
    Down,
    /// The target is ejected, or on trial after an ejection.
    Ejected,
    /// Some requests to the target fail.
    Failing,
    /// The target answers many requests with a status 4xx.
    Refusing,
    /// The target's latest requests, which may still be open, took at least this multiple of the
    /// usual time.
    Stalled(f64),
    /// The target has been slower than the other targets by this factor for a while.
    Slower(f64),
    /// The target takes at least this multiple of the time of equally near targets, and so is used
    /// only while they are busy.
    Reserve(f64),
    /// Only peers have measured the target, and found it slower. That may have been one cold response.
    Unconfirmed,
    /// The target's last few responses were slower than those of equally near targets.
    Suspected,
    /// Requests are queueing at the target.
    Queue,
    /// The target is healthy, but a farther target is faster.
    Outrun,
}

impl PenaltyReason {
    /// Returns the penalty reason of a target across all its rules, or `None` if it is as fast as
    /// its distance suggests.
    pub fn of_target(cell: &TargetCell, now: Moment) -> Option<PenaltyReason> {
        let estimate =
            Estimate { errors: cell.address.failures.share(now).certain, ..cell.own_estimate(now) };
        let slowness = cell.address.slowness.mean().exp();
        let price = if slowness > NOTABLE_SLOWNESS { slowness } else { 1.0 };
        match PenaltyReason::of(cell.availability(now), &Cost { price, ..estimate.cost() }) {
            None | Some(PenaltyReason::Slower(_)) if cell.is_from_peers() => None,
            slower @ (None | Some(PenaltyReason::Slower(_))) => {
                PenaltyReason::of_slow(cell).or(slower)
            }
            worse => worse,
        }
    }

    /// Explains for each target of a latency rule why the next request goes to a farther target of
    /// its set. `is_rival` returns whether two targets compete for the same traffic.
    pub fn of_rule(
        all: &[Explained],
        is_rival: impl Fn(usize, usize) -> bool,
    ) -> Vec<Option<PenaltyReason>> {
        let penalty = |(index, own): (usize, &Explained)| {
            let rivals = (0..all.len()).filter(|at| all[*at].share > 0.0 && is_rival(index, *at));
            let best =
                rivals.map(|at| &all[at]).min_by(|a, b| a.cost.total.total_cmp(&b.cost.total))?;
            (!is_nearby(best.net_ms, own.net_ms)).then(|| {
                let reason = PenaltyReason::of(own.availability, &own.cost);
                reason.unwrap_or(PenaltyReason::Outrun).unless_hearsay(own)
            })
        };

        all.iter().enumerate().map(penalty).collect()
    }

    /// Explains for each target of a latency rule why it receives clearly fewer requests for its
    /// weight than an equally near target.
    pub fn beside_siblings(
        all: &[Explained],
        candidates: &[Candidate<'_>],
        is_rival: impl Fn(usize, usize) -> bool,
        now: Moment,
    ) -> Vec<Option<PenaltyReason>> {
        let names = candidates.chunk_by(Candidate::is_sibling_of);
        let replicas: Vec<_> = names.flat_map(|name| vec![name.len() as f64; name.len()]).collect();
        let share =
            |at: usize| all[at].share * replicas[at] / f64::from(candidates[at].weight.max(1));

        let penalty = |(index, own): (usize, &Explained)| {
            let is_preferred = |at: usize| {
                let net_ms = all[at].net_ms;
                share(index) < REDUCED_SHARE * share(at)
                    && is_nearby(own.net_ms, net_ms)
                    && is_nearby(net_ms, own.net_ms)
                    && is_rival(index, at)
            };

            if own.availability != Availability::Ready || !(0..all.len()).any(is_preferred) {
                return None;
            }
            let reason = PenaltyReason::of_avoided(candidates[index].cell, &own.cost, now)?;
            Some(reason.unless_hearsay(own))
        };

        all.iter().enumerate().map(penalty).collect()
    }

    /// Replaces a verdict on the speed of a target that this node has not measured.
    fn unless_hearsay(self, target: &Explained) -> PenaltyReason {
        let is_speed = matches!(self, PenaltyReason::Slower(_) | PenaltyReason::Suspected);
        if is_speed && target.is_from_peers { PenaltyReason::Unconfirmed } else { self }
    }

    /// Finds the reason why a target that is in service is avoided within its locality.
    fn of_avoided(cell: &TargetCell, cost: &Cost, now: Moment) -> Option<PenaltyReason> {
        if cell.hangs(now) {
            return Some(PenaltyReason::Stalled(cost.stall));
        }

        if cell.errors(now).certain > 0.0 {
            let fails = cell.address.failures.share(now).certain > 0.0;
            return Some(if fails { PenaltyReason::Failing } else { PenaltyReason::Refusing });
        }

        let slowness = &cell.address.slowness;
        let is_suspected = slowness.is_slow() || slowness.mean().exp() * REDUCED_SHARE > 1.0;
        PenaltyReason::of_slow(cell).or(is_suspected.then_some(PenaltyReason::Suspected))
    }

    /// Returns the penalty reason for a target that has proven to be slower than its siblings.
    fn of_slow(cell: &TargetCell) -> Option<PenaltyReason> {
        let slowness = &cell.address.slowness;
        slowness.is_proven().then(|| PenaltyReason::Reserve(slowness.factor()))
    }

    /// Derives the penalty reason from a target's availability, or else from the largest surcharge
    /// in its cost.
    fn of(availability: Availability, cost: &Cost) -> Option<PenaltyReason> {
        match availability {
            Availability::Down => return Some(PenaltyReason::Down),
            Availability::Ejected | Availability::HalfOpen => return Some(PenaltyReason::Ejected),
            _ if cost.stall > 1.0 => {
                return Some(PenaltyReason::Stalled(cost.stall.max(cost.price)));
            }
            Availability::Ready | Availability::Unknown => {}
        }

        let parts = [
            (cost.err, PenaltyReason::Failing),
            (cost.svc * (1.0 - 1.0 / cost.price), PenaltyReason::Slower(cost.price)),
            ((cost.total - cost.est - cost.err) * cost.q.min(1.0), PenaltyReason::Queue),
        ];
        let (added, penalty) = parts.into_iter().max_by(|a, b| a.0.total_cmp(&b.0))?;
        (added > MIN_ADDED_MS).then_some(penalty)
    }
}

impl fmt::Display for PenaltyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PenaltyReason::Down => f.write_str("it is failing its health check"),
            PenaltyReason::Ejected => {
                f.write_str("it was ejected after several consecutive failures")
            }
            PenaltyReason::Failing => f.write_str("some of its recent requests failed"),
            PenaltyReason::Refusing => {
                f.write_str("it rejected many recent requests with a 4xx status")
            }
            PenaltyReason::Stalled(factor) => write!(
                f,
                "it hangs or has slowed down: its latest requests took at least {factor:.1} times as \
                 long as usual"
            ),
            PenaltyReason::Slower(..1.1) => {
                f.write_str("it responds slightly slower than is typical for the rules that use it")
            }
            PenaltyReason::Slower(factor) => {
                write!(
                    f,
                    "it responds {factor:.1} times slower than is typical for the rules that use it"
                )
            }
            PenaltyReason::Reserve(factor) => write!(
                f,
                "it is at least {factor:.1} times slower than nearby targets, so it is only used \
                 when those targets are busy"
            ),
            PenaltyReason::Suspected => {
                f.write_str("its last few responses were slow, which may be chance")
            }
            PenaltyReason::Queue => f.write_str(
                "it is busy: its latency increases with the number of in-flight requests",
            ),
            PenaltyReason::Unconfirmed => f.write_str(
                "this node has not measured it yet, and starts from another node's estimate",
            ),
            PenaltyReason::Outrun => f.write_str(
                "a more distant target responds faster despite the extra network latency",
            ),
        }
    }
}

/// A target is reported as slow if its responses take more than this multiple of their rule's
/// median.
const NOTABLE_SLOWNESS: f64 = 3.0;
/// A target's share is reported as reduced if it is below this fraction of an equally near target's
/// share.
const REDUCED_SHARE: f64 = 0.7;
/// The smallest addition to a target's cost that is reported as a penalty.
const MIN_ADDED_MS: f64 = 5.0;
