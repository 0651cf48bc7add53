//! The last requests of one rule at one locality, in the order in which they began.
//!
//! A request is added when it begins, and its age serves as its time until it ends. Recording only
//! responses would mislead: the fastest arrive first, and those of a hanging locality never arrive.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicUsize};

use tradewind_model::moment::Moment;
use tradewind_model::reports::estimates::LocalitySample;

use super::MAX_MS;
use super::durations::{MIN_SERVICE_MS, ROUND_TRIPS};
use super::shared::{Float, SharedMoment, ms_between};

/// A ring buffer of sampled requests, allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct LocalityHistory {
    slots: OnceLock<Box<[HistorySlot]>>,
    added: AtomicUsize,
    /// When the newest request began.
    pub(crate) newest: SharedMoment,
    /// Requests that began up to this moment are ignored.
    pub(super) forgotten: SharedMoment,
}

#[derive(Debug, Default)]
struct HistorySlot {
    /// When the request began, or `Moment::START` if the slot is empty.
    begun: SharedMoment,
    /// The service time in milliseconds. A negative value is a lower bound, and 0 means that the
    /// request's age is used.
    took: Float,
    /// How many other requests the target had when this request began.
    others: AtomicU16,
    /// The number of the request's rule within its group, if this is the history of a group.
    member: AtomicU16,
}

/// The index of a request's slot in a `LocalityHistory`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SampleIndex(u8);

/// What is known about the service time of a request, in ms.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Time {
    Exactly(f64),
    /// A lower bound. With 0, the request's growing age is used as the bound.
    AtLeast(f64),
    /// The request does not reflect the speed of its locality, and is discarded.
    Unknown,
}

/// A snapshot of one request in the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct LatencySample {
    /// The service time, or a lower bound unless `is_exact`.
    pub(super) ms: f64,
    pub(super) is_exact: bool,
    /// How long the request has been observed.
    pub(super) age_ms: f64,
    /// The number of requests at the target when this request began, including itself.
    pub(super) load: f64,
    pub(super) member: u16,
}

impl LocalityHistory {
    /// Adds a request that begins now, at a target that already has `others` requests.
    pub(crate) fn add(&self, others: u32, member: u16, now: Moment) -> SampleIndex {
        let slots = self.slots.get_or_init(|| (0..SLOTS).map(|_| HistorySlot::default()).collect());
        let at = self.added.fetch_add(1, Relaxed) % SLOTS;

        slots[at].took.store(0.0);
        slots[at].others.store(others.try_into().unwrap_or(u16::MAX), Relaxed);
        slots[at].member.store(member, Relaxed);
        slots[at].begun.store(now);
        SampleIndex(at as u8)
    }

    /// Whether the request that began at `begun` is older than the samples that were discarded.
    pub(crate) fn is_obsolete(&self, begun: Moment) -> bool {
        begun < self.forgotten.load()
    }

    /// Records the service time of a request, unless a newer request has taken its slot.
    pub(crate) fn record(&self, entry: SampleIndex, begun: Moment, time: Time) {
        let Some(slot) = self.slots.get().map(|all| &all[usize::from(entry.0)]) else { return };
        if slot.begun.load() != begun {
            return;
        }

        match time {
            Time::Exactly(ms) => slot.took.store(ms),
            Time::AtLeast(ms) => slot.took.store(-ms),
            Time::Unknown => slot.begun.store(Moment::START),
        }
    }

    /// Returns the requests of the last `memory_ms`, newest first. `net_ms` is the round trip to
    /// the locality.
    pub(super) fn samples(&self, net_ms: f64, memory_ms: f64, now: Moment) -> Vec<LatencySample> {
        let slots = self.slots.get().map_or(&[][..], |slots| slots);
        let (newer, older) = slots.split_at(slots.len().min(self.added.load(Relaxed) % SLOTS));
        let sample = |slot| self.sample(slot, net_ms, memory_ms, now);

        let mut samples = Vec::with_capacity(slots.len());
        samples.extend(newer.iter().rev().chain(older.iter().rev()).filter_map(sample));
        samples
    }

    /// The completed requests among the `samples`, oldest first.
    pub(crate) fn save(&self, net_ms: f64, memory_ms: f64, now: Moment) -> Vec<LocalitySample> {
        let ended = self.samples(net_ms, memory_ms, now).into_iter().rev().filter(|it| it.is_exact);
        let saved = |LatencySample { ms, load, member, .. }| LocalitySample {
            service_ms: ms as f32,
            others: load as u32 - 1,
            member,
        };
        ended.map(saved).collect()
    }

    /// Adds the requests of a predecessor, as if they had begun at the earliest possible moment.
    pub(crate) fn restore(&self, samples: &[LocalitySample], now: Moment) {
        for (nanos, sample) in (1..).zip(samples) {
            let begun = Moment::from_nanos(nanos);
            let time = Time::Exactly(f64::from(sample.service_ms).clamp(MIN_SERVICE_MS, MAX_MS));
            self.record(self.add(sample.others, sample.member, begun), begun, time);
            self.newest.store(now);
        }
    }

    /// Reads one slot. Returns `None` if it is empty, forgotten or older than `memory_ms`.
    fn sample(
        &self,
        slot: &HistorySlot,
        net_ms: f64,
        memory_ms: f64,
        now: Moment,
    ) -> Option<LatencySample> {
        let begun = slot.begun.load();
        let took = slot.took.load();
        let age_ms = ms_between(begun, now);
        let is_valid = begun > self.forgotten.load() && age_ms <= memory_ms;

        // An open request has taken at least its age, less the round trips of a new connection.
        let waited = (age_ms - ROUND_TRIPS * net_ms).max(0.0);
        let (ms, age_ms) = if took == 0.0 { (waited, waited) } else { (took.abs(), age_ms) };

        let load = f64::from(slot.others.load(Relaxed)) + 1.0;
        let member = slot.member.load(Relaxed);
        is_valid.then_some(LatencySample { ms, is_exact: took > 0.0, age_ms, load, member })
    }
}

const SLOTS: usize = 192;
