//! Decides when a late request gets a copy, whether its rule can afford one, and where it goes.
//!
//! The budget is service time and not a share of the requests: late requests are often the
//! expensive ones, so a few copies can be much work.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rand::Rng;
use tradewind_model::moment::Moment;

use super::candidate::Candidate;
use super::cell::{Standing, TargetCell};
use super::ejection::KeptOut;
use super::eligible::Eligible;
use super::estimate::distance::is_nearby;
use super::estimate::durations::MIN_SERVICE_MS;
use super::estimate::shared::millis;
use super::levels::Levels;
use super::places::Targets;
use super::selector::{HedgeState, Selector};

/// The responses that a rule needs before it knows what is late.
pub const MIN_RESPONSES: u16 = 50;

/// The decisions for the rule with this selector.
#[derive(Clone, Copy, Debug)]
pub struct Hedging<'s>(pub &'s Selector);

/// What a copy has paid before it was sent, in ms.
#[derive(Clone, Copy, Debug)]
pub struct Advance(f64);

impl Hedging<'_> {
    /// After how long a request to this target is late; none while too little is known.
    pub fn delay(self, target: &TargetCell) -> Option<Duration> {
        let profile = self.0.profile();
        let ms = target.net_ms() + profile.longest_usual().max(LATE_MEDIANS * profile.median());
        let has_samples = self.0.hedge_state().responses.load(Relaxed) >= MIN_RESPONSES;
        (has_samples && profile.is_known()).then(|| Duration::from_secs_f64(ms / 1e3))
    }

    /// A client gets a good response, for whose head the target took this long.
    pub fn earn(self, target: &TargetCell, took: Duration) {
        let HedgeState { balance_us, slow, responses } = self.0.hedge_state();
        let (service, median) = (service_ms(target, took), self.0.profile().median());
        let is_slow = service > median * MEDIAN_TOLERANCE + JITTER_MS;
        slow.store(slow.load(Relaxed) << 1 | u16::from(is_slow), Relaxed);
        if responses.load(Relaxed) < MIN_RESPONSES {
            responses.fetch_add(1, Relaxed);
        }
        let earned = (EARNED_SHARE * service).min(MAX_EARNED_MEDIANS * median);
        balance_us.fetch_add(micros(earned), Relaxed);
        balance_us.fetch_min(micros(MAX_SAVED_MEDIANS * median), Relaxed);
    }

    /// Allows a copy, unless the budget is used up or all responses are slow.
    pub fn spend(self) -> Option<Advance> {
        let (state, median) = (self.0.hedge_state(), self.0.profile().median());
        if state.slow.load(Relaxed).count_ones() > MAX_SLOW_RESPONSES {
            return None;
        }
        let pay = |balance: i64| (balance > 0).then(|| balance - micros(median));
        state.balance_us.fetch_update(Relaxed, Relaxed, pay).ok().map(|_| Advance(median))
    }

    /// A copy has ended after this time, and pays the rest. Nothing is refunded, because copies that
    /// fail at once would otherwise be free.
    pub fn settle(self, advance: Advance, target: &TargetCell, took: Duration) {
        let rest = (service_ms(target, took) - advance.0).max(0.0);
        self.0.hedge_state().balance_us.fetch_sub(micros(rest), Relaxed);
    }

    /// The least loaded healthy target with the group, level and place of the `first` one.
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
                && levels.is_none_or(|levels| levels.of_target[*index] == levels.of_target[first])
                && other.cell.location(None).region == cell.location(None).region
                && is_nearby(other.cell.net_ms(), cell.net_ms())
                && other.standing(now) == Standing::Ready
                && !other.cell.hangs(now)
                && !other.cell.is_full()
        };
        let siblings: Targets = (0..candidates.len()).filter(is_sibling).collect();
        let kept_out = KeptOut::All;
        let eligible =
            Eligible { candidates, tried: &[], now, set, kept_out, again: false, stays_near: true };
        eligible.by_load(&siblings, &self.0.usual(), rng)
    }
}

fn service_ms(target: &TargetCell, took: Duration) -> f64 {
    (millis(took) - target.net_ms()).max(MIN_SERVICE_MS)
}

fn micros(ms: f64) -> i64 {
    (ms * 1e3) as i64
}

/// Before this many medians have passed, a copy would seldom overtake its request.
const LATE_MEDIANS: f64 = 2.0;
/// The part of its service time that a response earns. A long one must not pay for many copies.
const EARNED_SHARE: f64 = 0.05;
const MAX_EARNED_MEDIANS: f64 = 0.1;
/// Enough for the requests that a pause of one target catches.
const MAX_SAVED_MEDIANS: f64 = 30.0;
/// If more of the last 16 responses were slow, the cause is common to the targets.
const MAX_SLOW_RESPONSES: u32 = 12;
/// The median is known to half a bucket of its histogram. Equal times could otherwise all exceed it.
const MEDIAN_TOLERANCE: f64 = 1.1;
const JITTER_MS: f64 = 1.0;
