//! The longest response times of a rule's frequent paths.
//!
//! Long polls and other slow requests come in bursts. Without these times, such a burst would look
//! like a hang.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::shared::{Float, SharedMoment};

/// The size of the table. Paths displace each other, so it tends to keep the frequent and the slow
/// paths.
const SLOTS: usize = 32;
/// How long a late response is remembered. It expires because a hang may have caused it.
const MEMORY_MS: f64 = 600_000.0;

/// A small hash table of response times by path, allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct PathTimes(OnceLock<Box<[PathSlot; SLOTS]>>);

#[derive(Debug, Default)]
struct PathSlot {
    key: AtomicU32,
    /// The time of the slowest response for the path.
    longest_ms: Float,
    /// When a response last took at least half of `longest_ms`.
    was_late: SharedMoment,
}

/// The hashes of a path. Segments with digits are left out, because they are mostly ids.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PathKeys {
    pub(crate) whole: u32,
    /// The hash of the first directory, which is the fallback for paths that never repeat.
    pub(crate) directory: u32,
}

impl PathKeys {
    pub(crate) fn of(path: &str) -> PathKeys {
        let hash = |text: &str| {
            let words = text.split('/').filter(|it| !it.bytes().any(|byte| byte.is_ascii_digit()));
            words
                .flat_map(str::bytes)
                .fold(1u32, |key, byte| key.wrapping_mul(37).wrapping_add(byte.into()))
        };

        let (directory, _) = path.trim_matches('/').split_once('/').unwrap_or_default();
        // Give whole paths even keys and directories odd keys, so that they never compete for a
        // slot.
        PathKeys { whole: hash(path) << 1, directory: hash(directory) << 1 | 1 }
    }
}

impl PathTimes {
    /// Returns the time of the slowest response for a path: 0 if all responses were prompt, and
    /// `None` if the path is unknown.
    pub(crate) fn longest_ms(&self, key: u32, now: Moment) -> Option<f64> {
        let slot = self.slot(key);
        (slot.key.load(Relaxed) == key).then(|| slot.longest_ms(now))
    }

    /// Records a response. `late_ms` is its time, or `None` if it was prompt.
    pub(crate) fn record(&self, path: PathKeys, late_ms: Option<f64>, now: Moment) {
        for key in [path.directory, path.whole] {
            let slot = self.slot(key);
            let longest_ms = slot.longest_ms(now);
            if late_ms.unwrap_or(0.0) >= longest_ms {
                slot.key.store(key, Relaxed);
            }

            if let Some(late_ms) = late_ms.filter(|ms| 2.0 * ms >= longest_ms) {
                slot.longest_ms.store(late_ms.max(longest_ms));
                slot.was_late.store(now);
            }
        }
    }

    fn slot(&self, key: u32) -> &PathSlot {
        &self.0.get_or_init(Box::default)[key as usize % SLOTS]
    }
}

impl PathSlot {
    fn longest_ms(&self, now: Moment) -> f64 {
        if self.was_late.age_ms(now) < MEMORY_MS { self.longest_ms.load() } else { 0.0 }
    }
}
