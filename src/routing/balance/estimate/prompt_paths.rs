//! Some paths of a rule that were answered promptly of late. Long polls come in bursts, and silence
//! alone cannot tell such a burst from a hang.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

/// Paths displace each other, so these hold the frequent ones.
const SLOTS: usize = 32;

/// The keys of the paths, which are allocated with the first one.
#[derive(Debug, Default)]
pub(crate) struct PromptPaths(OnceLock<Box<[AtomicU32; SLOTS]>>);

impl PromptPaths {
    /// A hash of a path. Segments with digits are left out, because they are mostly ids.
    pub(crate) fn key(path: &str) -> u32 {
        let segments = path.as_bytes().split(|byte| *byte == b'/');
        let words = segments.filter(|segment| !segment.iter().any(u8::is_ascii_digit));
        words.flatten().fold(1, |key, byte| key.wrapping_mul(31).wrapping_add((*byte).into()))
    }

    pub(crate) fn contains(&self, key: u32) -> bool {
        self.slot(key).load(Relaxed) == key
    }

    pub(crate) fn insert(&self, key: u32) {
        self.slot(key).store(key, Relaxed);
    }

    fn slot(&self, key: u32) -> &AtomicU32 {
        &self.0.get_or_init(Box::default)[key as usize % SLOTS]
    }
}
