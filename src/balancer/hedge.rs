//! Hedging: decides when a copy of a late request is sent, whether the rule can afford the copy,
//! and where it goes.
//!
//! The budget is measured in service time, not in requests. Late requests are often the expensive
//! ones, so a few copies can be much work. The limits of the budget are multiples of the time after
//! which a request is late, because the median may only reflect a rule's static files.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rand::Rng;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use super::choose::candidate::Candidate;
use super::choose::eligible::{Eligible, Targets};
use super::choose::fitness::Fitness;
use super::choose::levels::Levels;
use super::choose::speeds::SlowFactors;
use super::estimate::distance::is_nearby;
use super::estimate::durations::{JITTER_MS, MIN_SERVICE_MS, TOLERANCE};
use super::estimate::shared::millis;
use super::state::cell::TargetCell;
use super::state::selector::{HedgeState, Selector};

/// How many responses a rule must have seen before it hedges, so that it knows its usual times.
pub const MIN_RESPONSES: u16 = 50;

/// The hedging decisions for the rule with this selector.
#[derive(Clone, Copy, Debug)]
pub struct Hedging<'s>(pub &'s Selector);

/// The service time in milliseconds that was charged to the budget before a copy was sent.
#[derive(Clone, Copy, Debug)]
pub struct Advance(f64);

impl Hedging<'_> {
    /// Returns how long to wait for this target before sending a copy, or `None` while the rule has
    /// too few samples.
    pub fn delay(self, target: &TargetCell) -> Option<Duration> {
        let ms = target.net_ms() + self.0.profile().late_after();
        let has_samples = self.0.history().hedge.responses.load(Relaxed) >= MIN_RESPONSES;
        (has_samples && self.0.profile().is_known()).then(|| Duration::from_secs_f64(ms / 1e3))
    }

    /// Records a good response, which adds to the budget. `took` is the time until its head
    /// arrived.
    pub fn earn(self, target: &TargetCell, took: Duration) {
        let HedgeState { balance_us, slow, responses } = &self.0.history().hedge;
        let service = service_ms(target, took);
        let median = self.0.profile().median();

        let is_slow = service > median * TOLERANCE + JITTER_MS;
        slow.store(slow.load(Relaxed) << 1 | u16::from(is_slow), Relaxed);
        if responses.load(Relaxed) < MIN_RESPONSES {
            responses.fetch_add(1, Relaxed);
        }

        let late = self.0.profile().late_after();
        balance_us.fetch_add(micros(EARNED_SHARE * service.min(late)), Relaxed);
        balance_us.fetch_min(micros(MAX_SAVED * late), Relaxed);
    }

    /// The reason why no hedged copies are sent at present, as text for `explain`.
    pub fn obstacle(self) -> Option<&'static str> {
        let state = &self.0.history().hedge;
        if state.slow.load(Relaxed).count_ones() > MAX_SLOW_RESPONSES {
            Some("nearly all recent responses were slow")
        } else if state.balance_us.load(Relaxed) <= 0 {
            Some("the hedging budget is exhausted")
        } else {
            None
        }
    }

    /// Charges the budget in advance for one copy. Returns `None` if there is an `obstacle`.
    pub fn spend(self) -> Option<Advance> {
        if self.obstacle().is_some() {
            return None;
        }

        let advance = self.0.profile().late_after() / 2.0;
        self.0.history().hedge.balance_us.fetch_sub(micros(advance), Relaxed);
        Some(Advance(advance))
    }

    /// Charges the rest of a finished copy's service time to the budget. Nothing is refunded,
    /// because copies that fail at once would otherwise be free.
    pub fn settle(self, advance: Advance, target: &TargetCell, took: Duration) {
        let rest = (service_ms(target, took) - advance.0).max(0.0);
        self.0.history().hedge.balance_us.fetch_sub(micros(rest), Relaxed);
    }

    /// Chooses the target for a copy: the least loaded healthy target in the same set, level and
    /// locality as `first`.
    pub fn second_target(
        self,
        candidates: &[Candidate<'_>],
        levels: Option<&Levels>,
        first: usize,
        now: Moment,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let Candidate { cell, set, .. } = candidates[first];
        let is_sibling = |index: &usize| {
            let other = &candidates[*index];
            *index != first
                && other.counts_in(set)
                && other.last_resort.is_none()
                && !other.is_at_capacity()
                && levels.is_none_or(|levels| levels.of_target[*index] == levels.of_target[first])
                && other.cell.region() == cell.region()
                && is_nearby(other.cell.net_ms(), cell.net_ms())
                && other.availability(now) == Availability::Ready
                && Fitness::in_service(other.cell, now) == Fitness::Open
        };

        let siblings: Targets = (0..candidates.len()).filter(is_sibling).collect();
        let eligible = Eligible { candidates, now, ..Eligible::default() };
        eligible.by_load(&siblings, &SlowFactors::default(), self.0.streams(), rng)
    }
}

fn service_ms(target: &TargetCell, took: Duration) -> f64 {
    (millis(took) - target.net_ms()).max(MIN_SERVICE_MS)
}

fn micros(ms: f64) -> i64 {
    (ms * 1e3) as i64
}

/// The fraction of its service time that a response adds to the budget. The time is capped at
/// `Profile::late_after`, so that one slow request cannot pay for many copies.
const EARNED_SHARE: f64 = 0.05;
/// The largest hedging budget, in multiples of `Profile::late_after`. It is enough to copy the
/// requests that are delayed when a target pauses once.
const MAX_SAVED: f64 = 15.0;
/// Hedging stops if more than this many of the last 16 responses were slow, because the cause is
/// then common to all targets.
const MAX_SLOW_RESPONSES: u32 = 12;
