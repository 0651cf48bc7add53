//! Decides from memory readings how much memory the cache may use.
//!
//! This module does no I/O. The cache shrinks at 80 % of `--max-memory`, so that a node gives up
//! stored responses before it refuses requests at 90 %.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// The memory usage above which the cache shrinks, in percent of the limit.
const SHRINK_PERCENT: u64 = 80;
/// The memory usage that the cache aims for when it shrinks or grows, in percent of the limit.
const GOAL_PERCENT: u64 = 75;
/// How long a reading may still include memory that the cache has freed. jemalloc returns memory to
/// the system within ten seconds.
const RELEASE_DELAY: Duration = Duration::from_secs(12);

/// Tracks how many bytes the cache may use under the current memory pressure.
#[derive(Debug)]
pub(super) struct CachePressure {
    allowed: u64,
    /// When the cache last shrank, and the memory usage that caused it.
    shrunk: Option<(Moment, u64)>,
}

impl Default for CachePressure {
    fn default() -> CachePressure {
        CachePressure { allowed: u64::MAX, shrunk: None }
    }
}

impl CachePressure {
    /// Returns how many bytes the cache may use. The process has `used` bytes out of `limit`, and
    /// `cached` of them belong to the cache.
    pub(super) fn update(&mut self, used: u64, cached: u64, limit: u64, now: Moment) -> u64 {
        let goal = limit / 100 * GOAL_PERCENT;
        if used < goal {
            self.allowed = self.allowed.max(cached.saturating_add(goal - used));
            self.shrunk = None;
        } else if used > limit / 100 * SHRINK_PERCENT {
            let recent = self.shrunk.filter(|(at, _)| now.since(*at) < RELEASE_DELAY);
            let tolerated = recent.map_or(goal, |(_, reading)| reading);
            if used > tolerated {
                self.allowed = self.allowed.min(cached).saturating_sub(used - tolerated);
                self.shrunk = Some((now, used));
            }
        }
        self.allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_shrinks_under_memory_pressure_and_regrows() {
        let mut pressure = CachePressure::default();
        for (second, used, cached, allowed) in [
            (0, 800, 300, u64::MAX),
            (1, 810, 300, 240),
            // The allocator has not returned the memory yet, so only new growth is made up for.
            (2, 810, 240, 240),
            (3, 830, 240, 220),
            (14, 820, 220, 220),
            // It has, and the rest of the node still takes too much.
            (15, 820, 220, 150),
            (16, 770, 150, 150),
            (17, 700, 150, 200),
            (18, 200, 150, 700),
            (19, 990, 100, 0),
        ] {
            let now = Moment::START + Duration::from_secs(second);
            assert_eq!(pressure.update(used, cached, 1_000, now), allowed, "at {second} s");
        }
    }
}
