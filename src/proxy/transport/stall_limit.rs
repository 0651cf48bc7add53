//! Decides from memory readings how many responses may stall, so that no request has to be refused.
//!
//! This module does no I/O, and needs no estimate of a response's memory. As memory use grows from
//! `BEGIN_PERCENT` to `FULL_PERCENT`, the number of allowed stalls falls in proportion, so stalls never raise it to
//! `FULL_PERCENT`. Only growth lowers the number, because the allocator reuses freed memory at once, while
//! readings show it as free only later.

use std::time::Duration;

use tokio::time::Instant;

/// The percentage of the memory limit above which stalled responses are ended. The cache begins to
/// shrink at a lower percentage.
const BEGIN_PERCENT: u64 = 81;
/// The percentage of the memory limit at which only the minimum number of stalls is allowed.
/// Requests are refused above 90.
const FULL_PERCENT: u64 = 89;
/// The growth, in percent of the memory limit, that is ignored as noise on a node whose memory
/// stays above `BEGIN_PERCENT`.
const NOISE_PERCENT: u64 = 2;
/// One stalled response is always allowed for this many bytes of the memory limit. A minimum is
/// needed because even ordinary downloads stall briefly.
const BYTES_PER_ALLOWED_STALL: u64 = 8 << 20;
/// An upper bound for the average memory of a stalled response, including its window and TLS
/// buffers.
const MAX_STALL_BYTES: u64 = 1 << 20;
/// How long a limit on stalls stays active after the memory last grew. By then the readings show
/// the freed memory.
const RELEASE_DELAY: Duration = Duration::from_secs(12);

/// Derives the number of allowed stalls from successive memory readings.
#[derive(Debug)]
pub(super) struct StallLimit {
    /// The memory limit, in bytes.
    limit: u64,
    /// The memory use above which more stalls are ended.
    threshold: u64,
    /// How many responses may stall, and when that was decided.
    allowed: Option<(u64, Instant)>,
}

impl StallLimit {
    pub(super) fn new(limit: u64) -> StallLimit {
        StallLimit { limit, threshold: limit / 100 * BEGIN_PERCENT, allowed: None }
    }

    /// Records that `used` bytes are in use while `stalled` responses are stalled. Returns how many
    /// responses may stall.
    pub(super) fn update(&mut self, used: u64, stalled: u64, now: Instant) -> u64 {
        if used <= self.share(BEGIN_PERCENT) {
            *self = StallLimit::new(self.limit);
        } else if used > self.threshold {
            let room = |used| u128::from(self.share(FULL_PERCENT).saturating_sub(used));
            let kept = u128::from(stalled) * room(used) / room(self.threshold).max(1);
            self.allowed = Some((u64::try_from(kept).unwrap_or(stalled), now));
            self.threshold = used;
        } else if self.allowed.is_some_and(|(_, decided_at)| now - decided_at > RELEASE_DELAY) {
            self.allowed = None;
            self.threshold = used + self.share(NOISE_PERCENT);
        }

        let minimum = self.limit / BYTES_PER_ALLOWED_STALL;
        self.allowed.map_or(u64::MAX, |(allowed, _)| allowed.max(minimum))
    }

    /// Returns how many responses can stall, with `used` bytes in use, before the memory has to be
    /// measured again.
    pub(super) fn harmless(&self, used: u64) -> u64 {
        self.threshold.saturating_sub(used) / MAX_STALL_BYTES
    }

    fn share(&self, percent: u64) -> u64 {
        self.limit / 100 * percent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const LIMIT: u64 = 100 << 20;

    /// 2,000 responses stall at once on a node that needs 30 % for other things. Each then grows to so
    /// many bytes, and the allocator returns nothing. Returns the highest percentage, and the stalls left.
    fn burst(bytes: u64) -> (u64, u64) {
        let (mut limit, mut used, mut stalled) = (StallLimit::new(LIMIT), 0, 2_000);
        for each in (0..=bytes).step_by(KIB as usize) {
            used = used.max(LIMIT / 100 * 30 + stalled * each);
            stalled = stalled.min(limit.update(used, stalled, Instant::now()));
        }
        (used * 100 / LIMIT, stalled)
    }

    #[test]
    fn stalled_streams_are_closed_only_as_memory_requires() {
        assert_eq!(burst(25 * KIB), (78, 2_000));
        for bytes in [64 * KIB, 400 * KIB, 2_000 * KIB] {
            let (percent, stalled) = burst(bytes);
            assert!(percent < FULL_PERCENT, "{percent} % with {bytes}");
            assert!(stalled * bytes > LIMIT / 100 * 45, "{stalled} stalls with {bytes}");
        }
    }

    #[test]
    fn steady_high_memory_closes_stalled_streams_only_on_growth() {
        let (mut limit, start) = (StallLimit::new(LIMIT), Instant::now());
        let mut read = |percent, stalled, second| {
            limit.update(LIMIT / 100 * percent, stalled, start + Duration::from_secs(second))
        };
        assert_eq!(read(83, 400, 0), 300);
        assert_eq!(read(83, 300, 11), 300, "freed memory does not show yet");
        assert_eq!(read(83, 300, 13), u64::MAX);
        assert_eq!(read(85, 900, 14), u64::MAX);
        assert_eq!(read(87, 900, 15), 450);
        assert_eq!(read(95, 450, 16), 12, "short stalls always have room");
        assert_eq!(read(81, 12, 17), u64::MAX);
    }
}
