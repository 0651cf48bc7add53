//! The network round trip to a target.
//!
//! The round trip comes from the first of these sources that is available:
//!
//! 1. The shortest recent time to open a connection.
//! 2. The shortest recent response time.
//! 3. The reports of peers.
//! 4. The rule's latency hint.
//!
//! A response time includes the service time, so it can only lower a round trip that a connection
//! has measured.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::moment::Moment;

use super::shared::{Float, SharedMoment, millis};

/// The round trip to one target, in milliseconds.
#[derive(Debug)]
pub(crate) struct Distance {
    /// The shortest times in the current and the previous window. A window without a measurement
    /// holds infinity.
    minima: [Float; 2],
    window_begun: SharedMoment,
    /// When a connection was last opened, or a measurement was last requested.
    checked: SharedMoment,
    is_from_connection: AtomicBool,
    /// The pause before a long distance is measured again, which grows with each measurement. The
    /// first connections may have been slow only because the node or the target was busy starting.
    confirm_after_ms: Float,
    is_from_peer: AtomicBool,
    /// Whether the distance comes from peers, and a choice may depend on it.
    pub(crate) is_doubted: AtomicBool,
    /// The rule's latency hint, or NaN if there is none.
    hint: Float,
}

impl Default for Distance {
    fn default() -> Distance {
        Distance {
            minima: [Float::new(f64::INFINITY), Float::new(f64::INFINITY)],
            window_begun: SharedMoment::default(),
            checked: SharedMoment::default(),
            is_from_connection: AtomicBool::new(false),
            confirm_after_ms: Float::new(0.0),
            is_from_peer: AtomicBool::new(false),
            is_doubted: AtomicBool::new(false),
            hint: Float::new(f64::NAN),
        }
    }
}

impl Distance {
    /// Returns the measured or reported round trip. Falls back to the hint, and then to 0.
    pub(crate) fn ms(&self) -> f64 {
        self.measured().or_else(|| self.hinted()).unwrap_or(0.0)
    }

    pub(crate) fn measured(&self) -> Option<f64> {
        let least = self.minima[0].load().min(self.minima[1].load());
        least.is_finite().then_some(least)
    }

    /// The round trip, if a connection has measured it.
    pub(crate) fn of_connections(&self) -> Option<f64> {
        self.measured().filter(|_| self.is_from_connection.load(Relaxed))
    }

    pub(crate) fn hinted(&self) -> Option<f64> {
        Some(self.hint.load()).filter(|hint| !hint.is_nan())
    }

    pub(crate) fn set_hint(&self, hint: Duration) {
        self.hint.store(millis(hint));
    }

    /// Records the time that a connection took to open.
    pub(crate) fn connected(&self, ms: f64, now: Moment) {
        self.is_from_connection.store(true, Relaxed);
        self.checked.store(now);
        self.rotate(now);
        self.lower(ms);
    }

    /// Records the time of a response, which is an upper bound of the round trip.
    pub(crate) fn responded(&self, ms: f64, now: Moment) {
        if !self.is_from_connection.load(Relaxed) {
            self.rotate(now);
        }
        self.lower(ms);
    }

    /// Sets the round trip from the reports of peers, unless a connection has measured it.
    pub(crate) fn import(&self, ms: f64, now: Moment) {
        if !self.is_from_connection.load(Relaxed) {
            self.minima[0].store(ms);
            self.minima[1].store(f64::INFINITY);
            self.is_from_peer.store(true, Relaxed);
            self.window_begun.store(now);
        }
    }

    pub(crate) fn doubt(&self) {
        self.is_doubted.store(self.is_from_peer.load(Relaxed), Relaxed);
    }

    /// Whether the distance may have changed unnoticed.
    pub(crate) fn is_old(&self, now: Moment) -> bool {
        self.window_begun.age_ms(now) >= MAX_AGE_MS
    }

    /// Whether the caller should open a connection to measure the distance. After returning `true`,
    /// this returns `false` for a while, whether or not the connection succeeds.
    pub(crate) fn claim_measurement(&self, now: Moment) -> bool {
        let interval = if !self.is_from_connection.load(Relaxed) {
            self.confirm_after_ms.load().min(RETRY_INTERVAL_MS)
        } else if is_nearby(self.ms(), 0.0) {
            MAX_AGE_MS
        } else {
            self.confirm_after_ms.load()
        };

        let is_due = self.checked.age_ms(now) >= interval;
        if is_due {
            let longer = self.confirm_after_ms.load() * CONFIRMATION_GROWTH;
            self.confirm_after_ms.store(longer.clamp(MIN_CONFIRMATION_MS, MAX_AGE_MS));
            self.checked.store(now);
        }
        is_due
    }

    /// Lowers the minimum of the current window to `ms`.
    ///
    /// The first measurement always replaces a value from peers. If that value was too low, it
    /// would otherwise last for the whole window.
    fn lower(&self, ms: f64) {
        if self.is_from_peer.load(Relaxed) {
            self.is_from_peer.store(false, Relaxed);
            self.minima[0].store(ms);
        } else if ms < self.minima[0].load() {
            self.minima[0].store(ms);
        }
    }

    /// Starts a new window if the current window has expired. A value from peers is not carried
    /// over.
    fn rotate(&self, now: Moment) {
        if self.window_begun.age_ms(now) >= WINDOW_MS {
            self.window_begun.store(now);
            if !self.is_from_peer.load(Relaxed) {
                self.minima[1].store(self.minima[0].load());
            }
            self.minima[0].store(f64::INFINITY);
        }
    }
}

/// Whether the round trip `net` is at most slightly longer than `other`.
pub(crate) fn is_nearby(net: f64, other: f64) -> bool {
    net <= other * NEARBY_FACTOR + NEARBY_MS
}

/// How much longer a round trip may be and still be considered nearby. The margin is enough for
/// another zone of the same region.
const NEARBY_MS: f64 = 10.0;
const NEARBY_FACTOR: f64 = 1.15;
/// The length of a measurement window. The distance is the minimum of the current and the previous
/// window.
const WINDOW_MS: f64 = 60_000.0;
/// A distance is measured again after this time.
const MAX_AGE_MS: f64 = 300_000.0;
/// The first pause before a long distance is measured again. Each further pause is
/// `CONFIRMATION_GROWTH` times as long.
const MIN_CONFIRMATION_MS: f64 = 1_000.0;
const CONFIRMATION_GROWTH: f64 = 2.0;
/// The longest time between attempts to measure a target that has never accepted a connection.
const RETRY_INTERVAL_MS: f64 = 30_000.0;
