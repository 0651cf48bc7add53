//! Notices that a place has become slow or hangs: its last requests are overdue together.
//!
//! Holds sixteen requests in the order in which they began, each with the limits that held then. A
//! request in progress, or one that was given up, counts with the time that it has taken so far.
//! Only requests that began after the last quickly answered one count: an old request among answered
//! ones says nothing.
//!
//! The test is Page's CUSUM, for each limit by itself. It takes three requests in a row that are
//! slower than 95 % of their rule's, five that are slower than 85 %, eight slower than 70 %, or
//! fifteen slower than the median. Each has a chance of about 1 in 10,000 at a healthy place,
//! whatever the distribution of the rule's service times is.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use tradewind_model::moment::Moment;

use super::durations::{Limits, Profile, TAILS};
use super::shared::{Float, SharedMoment, ms_between};

/// The last requests of one place.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    slots: [Slot; SLOTS],
    /// How many were added; the newest is in the slot before this one.
    added: AtomicU32,
    /// When the last request began that was answered quickly.
    quick: SharedMoment,
    /// When the place was first found slow after a quick response.
    stalled: SharedMoment,
    /// The last result of `slowdown`, and when it was computed.
    cached: Float,
    cached_at: SharedMoment,
}

#[derive(Debug, Default)]
struct Slot {
    /// `Moment::START` in an empty slot.
    begun: SharedMoment,
    limits: AtomicU64,
    /// The service time that was expected, in ms.
    expected: Float,
    /// The service time in ms: 0 while the request is in progress, negative for a lower bound.
    took: Float,
}

/// How a request ended; times are service times in ms.
#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    Answered(f64),
    GivenUp(f64),
    /// It says nothing about the place's speed.
    Withdrawn,
}

/// What a slot shows at one moment.
#[derive(Clone, Copy, Default)]
struct Seen {
    service_ms: f64,
    /// The service time so far if it were still in progress.
    age_ms: f64,
    is_answered: bool,
    limits: [f64; 4],
    slowdown: f64,
}

impl End {
    /// Whether the request was given up after a time that few requests take.
    pub(crate) fn is_unusually_late(self, profile: &Profile) -> bool {
        matches!(self, End::GivenUp(ms) if ms > profile.longest_usual())
    }
}

impl Recent {
    /// Adds a request that is expected to take `load` times as long as usual, because of a queue.
    pub(crate) fn add(&self, profile: &Profile, load: f64, now: Moment) {
        let added = self.added.load(Relaxed);
        let oldest = self.slot(added);
        let is_waiting = oldest.took.load() == 0.0 && oldest.begun.load() > self.quick.load();
        let pause = MIN_PAUSE_MS.max(profile.median() / 2.0);
        if is_waiting && self.slot(added.wrapping_sub(1)).begun.age_ms(now) < pause {
            // If new requests replaced those that wait, none would ever get old enough.
            return;
        }
        let slot = self.slot(self.added.fetch_add(1, Relaxed));
        slot.begun.store(now);
        slot.limits.store(profile.limits(load).0, Relaxed);
        slot.expected.store(profile.median() * load);
        slot.took.store(0.0);
    }

    /// The request that began at this moment has ended.
    pub(crate) fn end(&self, begun: Moment, end: End) {
        let is_it = |slot: &&Slot| slot.begun.load() == begun && slot.took.load() == 0.0;
        let Some(slot) = self.slots.iter().find(is_it) else { return };
        match end {
            End::Answered(ms) => slot.took.store(ms),
            End::GivenUp(ms) if ms > Limits(slot.limits.load(Relaxed)).get()[0] => {
                slot.took.store(-ms);
            }
            End::GivenUp(_) | End::Withdrawn => {
                slot.begun.store(Moment::START);
                // The slot is used again, so that such requests do not push the evidence out.
                let added = self.added.load(Relaxed);
                let newest = added.wrapping_sub(1);
                if std::ptr::eq(slot, self.slot(newest)) {
                    let _ = self.added.compare_exchange(added, newest, Relaxed, Relaxed);
                }
            }
        }
        self.cached_at.store(Moment::START);
    }

    /// A request that began at this moment was answered quickly, whether it was added or not.
    pub(crate) fn answered_quickly(&self, begun: Moment) {
        self.quick.advance(begun);
        if self.cached.load() > 1.0 {
            self.cached_at.store(Moment::START);
        }
    }

    /// When the last request began that was answered quickly.
    pub(crate) fn last_quick(&self) -> Moment {
        self.quick.load()
    }

    /// When its current or last stall was noticed.
    pub(crate) fn stalled_since(&self) -> Moment {
        self.stalled.load()
    }

    /// Whether one of the requests that count was answered, so that their slowdown is no mere minimum.
    pub(crate) fn has_response(&self) -> bool {
        self.slots
            .iter()
            .any(|slot| slot.took.load() > 0.0 && slot.begun.load() > self.quick.load())
    }

    /// How many times as long as usual the place takes; 1 without evidence that it is slower.
    pub(crate) fn slowdown(&self, net_ms: f64, now: Moment) -> f64 {
        if self.cached_at.age_ms(now) > CACHE_MS {
            self.cached.store(self.test(net_ms, now));
            self.cached_at.store(now);
            if self.cached.load() > 1.0 && self.stalled.load() <= self.quick.load() {
                self.stalled.store(now);
            }
        }
        self.cached.load()
    }

    fn test(&self, net_ms: f64, now: Moment) -> f64 {
        let (added, quick) = (self.added.load(Relaxed), self.quick.load());
        let mut seen = [Seen::default(); SLOTS];
        let mut count = 0;
        for back in 1..=SLOTS as u32 {
            let slot = self.slot(added.wrapping_sub(back));
            if slot.begun.load() > quick {
                seen[count] = slot.seen(net_ms, now);
                // A request that may still be answered in a usual time says nothing yet.
                let Seen { is_answered, service_ms, limits, .. } = seen[count];
                count += usize::from(is_answered || service_ms > limits[0]);
            }
        }
        let seen = &mut seen[..count];
        let needed = if self.cached.load() > 1.0 { THRESHOLD / 2.0 } else { THRESHOLD };
        let Some(overdue) = (0..TAILS.len()).filter_map(|level| overdue(seen, level, needed)).max()
        else {
            return 1.0;
        };
        let newest = seen[0];
        let overdue = &mut seen[..overdue];
        overdue.sort_unstable_by(|a, b| a.slowdown.total_cmp(&b.slowdown));
        let median = overdue[overdue.len() / 2].slowdown;
        // One better response is reason enough to send more requests, which then decide. While later
        // requests are in progress it says less: the shortest ones are answered first.
        let is_last = self.slot(added.wrapping_sub(1)).took.load() > 0.0;
        let most = match (newest.is_answered, is_last) {
            (false, _) => f64::INFINITY,
            (true, false) => CAUTION * newest.slowdown,
            (true, true) if newest.service_ms > newest.limits[1] => newest.slowdown,
            (true, true) => 1.0,
        };
        median.min(most).max(1.0)
    }

    fn slot(&self, number: u32) -> &Slot {
        &self.slots[number as usize % SLOTS]
    }
}

impl Slot {
    fn seen(&self, net_ms: f64, now: Moment) -> Seen {
        let took = self.took.load();
        let age_ms = ms_between(self.begun.load(), now) - ROUND_TRIPS * net_ms;
        let service_ms = if took == 0.0 { age_ms } else { took.abs() };
        Seen {
            service_ms,
            age_ms,
            is_answered: took > 0.0,
            limits: Limits(self.limits.load(Relaxed)).get(),
            slowdown: service_ms / self.expected.load(),
        }
    }
}

/// How many of the newest requests together are the strongest evidence at this limit, if it is
/// strong enough.
fn overdue(newest_first: &[Seen], level: usize, needed: f64) -> Option<usize> {
    let (over, under) = EVIDENCE[level];
    let (mut sum, mut most, mut count) = (0.0, needed, None);
    for (at, seen) in newest_first.iter().enumerate() {
        if seen.service_ms > seen.limits[level] {
            sum += over;
        } else if seen.is_answered && seen.age_ms > seen.limits[level] {
            // Younger ones are left out like those in progress: only the short ones are answered yet.
            sum += under;
        }
        if sum > most {
            (most, count) = (sum, Some(at + 1));
        }
    }
    count
}

const SLOTS: usize = 16;
/// What a request over and under each limit adds to the evidence. These are log-likelihood ratios,
/// if nine of ten requests of a slow place exceed it: ln(0.9 / tail) and ln(0.1 / (1 - tail)).
const EVIDENCE: [(f64, f64); TAILS.len()] =
    [(0.59, -1.61), (1.10, -1.95), (1.79, -2.14), (2.89, -2.25)];
/// The evidence that is needed to call a place slow. Half of it keeps that verdict.
const THRESHOLD: f64 = 8.5;
/// A slow place is taken for at most this much slower than its last response.
const CAUTION: f64 = 1.5;
/// A request in progress may have needed a connection: TCP, TLS 1.2, and then the request itself.
pub(crate) const ROUND_TRIPS: f64 = 4.0;
/// The least time between new requests that replace those in progress.
const MIN_PAUSE_MS: f64 = 200.0;
/// How long a result is used while no request ends.
const CACHE_MS: f64 = 2.0;
