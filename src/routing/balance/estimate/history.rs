//! The last requests of one rule at one place, in the order in which they began.
//!
//! A request is entered when it begins, and counts with its age until it ends. Responses alone would
//! mislead: the shortest ones come first, and those of a place that hangs never come.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};

use tradewind_model::moment::Moment;

use super::durations::ROUND_TRIPS;
use super::shared::{Float, SharedMoment, ms_between};

/// A ring of requests, which is allocated with the first one.
#[derive(Debug, Default)]
pub(crate) struct History {
    slots: OnceLock<Box<[Slot]>>,
    added: AtomicUsize,
    /// When the newest request began.
    pub(crate) newest: SharedMoment,
    /// Requests that began before this count no more.
    pub(super) forgotten: SharedMoment,
}

#[derive(Debug, Default)]
struct Slot {
    /// `Moment::START` in an empty slot.
    begun: SharedMoment,
    /// The service time in ms: 0 while the age counts, and negative for a lower bound.
    took: Float,
    others: AtomicU32,
}

/// Where a request is in its history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry(u8);

/// What is known about the service time of a request, in ms.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    Exactly(f64),
    /// With 0, its age goes on counting.
    AtLeast(f64),
    /// It says nothing about the speed of its place.
    Unknown,
}

/// One request at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Its service time, or a lower bound.
    pub(super) ms: f64,
    pub(super) is_exact: bool,
    /// For how long it has been watched.
    pub(super) age_ms: f64,
    /// The requests at its target when it began, including itself.
    pub(super) load: f64,
}

impl History {
    /// Enters a request that begins beside so many others at its target.
    pub(crate) fn add(&self, others: u32, now: Moment) -> Entry {
        let slots = self.slots.get_or_init(|| (0..SLOTS).map(|_| Slot::default()).collect());
        let at = self.added.fetch_add(1, Relaxed) % SLOTS;
        slots[at].took.store(0.0);
        slots[at].others.store(others, Relaxed);
        slots[at].begun.store(now);
        Entry(at as u8)
    }

    /// Records the time of the request that began then, unless a newer one has taken its slot.
    pub(crate) fn record(&self, entry: Entry, begun: Moment, time: Time) {
        let Some(slot) = self.slots.get().map(|all| &all[usize::from(entry.0)]) else { return };
        match time {
            _ if slot.begun.load() != begun => {}
            Time::Exactly(ms) => slot.took.store(ms),
            Time::AtLeast(ms) => slot.took.store(-ms),
            Time::Unknown => slot.begun.store(Moment::START),
        }
    }

    /// The requests of the last `memory_ms` at a place with this round trip, the newest first.
    pub(super) fn samples(&self, net_ms: f64, memory_ms: f64, now: Moment) -> Vec<Sample> {
        let slots = self.slots.get().map_or(&[][..], |slots| slots);
        let (newer, older) = slots.split_at(slots.len().min(self.added.load(Relaxed) % SLOTS));
        let sample = |slot: &Slot| {
            let (begun, took) = (slot.begun.load(), slot.took.load());
            let age_ms = ms_between(begun, now);
            let counts = begun > self.forgotten.load() && age_ms <= memory_ms;
            let waited = (age_ms - ROUND_TRIPS * net_ms).max(0.0);
            let (ms, age_ms) = if took == 0.0 { (waited, waited) } else { (took.abs(), age_ms) };
            let load = f64::from(slot.others.load(Relaxed)) + 1.0;
            counts.then_some(Sample { ms, is_exact: took > 0.0, age_ms, load })
        };
        let mut samples = Vec::with_capacity(slots.len());
        samples.extend(newer.iter().rev().chain(older.iter().rev()).filter_map(sample));
        samples
    }
}

const SLOTS: usize = 192;
