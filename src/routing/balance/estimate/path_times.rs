//! How long the answers for a rule's frequent paths have taken at the most. Long polls and reports come in
//! bursts, and silence alone cannot tell such a burst from a hang.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::shared::{Float, SharedMoment};

/// Paths displace each other, so these hold the frequent ones and the slow ones.
const SLOTS: usize = 32;
/// For how long a late answer is remembered. It may also have been the end of a hang.
const MEMORY_MS: f64 = 600_000.0;

/// The slots are allocated with the first path.
#[derive(Debug, Default)]
pub(crate) struct PathTimes(OnceLock<Box<[Slot; SLOTS]>>);

#[derive(Debug, Default)]
struct Slot {
    key: AtomicU32,
    /// The time of its slowest answer, and when the last one came that was about as slow.
    longest_ms: Float,
    was_late: SharedMoment,
}

/// The hashes of a path. Segments with digits are left out, because they are mostly ids.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PathKeys {
    pub(crate) whole: u32,
    /// Of its first directory, for paths that never repeat.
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
        // Paths have the even slots, so that they displace no directories.
        PathKeys { whole: hash(path) << 1, directory: hash(directory) << 1 | 1 }
    }
}

impl PathTimes {
    /// The time of the slowest answer: 0 if all were prompt, and none for an unknown path.
    pub(crate) fn longest_ms(&self, key: u32, now: Moment) -> Option<f64> {
        let slot = self.slot(key);
        (slot.key.load(Relaxed) == key).then(|| slot.longest_ms(now))
    }

    /// A request was answered; `late_ms` is its time if that was not prompt.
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

    fn slot(&self, key: u32) -> &Slot {
        &self.0.get_or_init(Box::default)[key as usize % SLOTS]
    }
}

impl Slot {
    fn longest_ms(&self, now: Moment) -> f64 {
        if self.was_late.age_ms(now) < MEMORY_MS { self.longest_ms.load() } else { 0.0 }
    }
}
