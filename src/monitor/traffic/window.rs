//! A sliding window that keeps the stats of the latest seconds or steps.

use std::collections::VecDeque;
use std::ops::{Range, RangeBounds};
use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::detector::second;

/// The time that rates and latencies cover.
pub(crate) const WINDOW: Duration = Duration::from_secs(10);
/// The shortest interval of a chart.
pub const STEP: Duration = Duration::from_secs(10);

/// The stats of the present second or step, and of `KEPT` earlier ones. An empty slot takes no
/// memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct SlidingWindow<T, const KEPT: u64>(VecDeque<(u64, T)>);

/// A window of seconds that covers `WINDOW`.
pub(crate) type Recent<T> = SlidingWindow<T, { WINDOW.as_secs() }>;

impl<T: Default, const KEPT: u64> SlidingWindow<T, KEPT> {
    /// Returns the stats of `slot` for updating. A late report is added to the newest slot instead.
    pub(crate) fn at(&mut self, slot: u64) -> &mut T {
        if self.newest() < Some(slot) {
            self.drop_expired(slot);
            self.0.reserve_exact(1);
            self.0.push_back((slot, T::default()));
        }

        let last = self.0.len() - 1;
        &mut self.0[last].1
    }

    pub(crate) fn newest(&self) -> Option<u64> {
        self.0.back().map(|(slot, _)| *slot)
    }

    /// The first slot in this range that has stats.
    pub(crate) fn first_of(&self, slots: Range<u64>) -> Option<u64> {
        self.0.iter().map(|(slot, _)| *slot).find(|slot| slots.contains(slot))
    }

    pub(crate) fn get(&self, slot: u64) -> Option<&T> {
        let index = self.0.binary_search_by_key(&slot, |(slot, _)| *slot).ok()?;
        Some(&self.0[index].1)
    }

    /// The stats of these slots, the oldest first.
    pub(crate) fn within(&self, slots: impl RangeBounds<u64>) -> impl Iterator<Item = &T> {
        self.0.iter().filter(move |(slot, _)| slots.contains(slot)).map(|(_, stats)| stats)
    }

    /// The stats that are still within the window at the time `slot`, oldest first.
    pub(crate) fn current(&self, slot: u64) -> impl Iterator<Item = &T> {
        self.within(slot.saturating_sub(KEPT)..)
    }

    /// Frees the stats that have left the window by the time `slot`.
    pub(crate) fn prune(&mut self, slot: u64) {
        self.drop_expired(slot);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    fn drop_expired(&mut self, slot: u64) {
        while self.0.front().is_some_and(|(first, _)| first + KEPT < slot) {
            self.0.pop_front();
        }
    }
}

/// The seconds that rates cover. The current second is excluded, because it is incomplete.
pub(crate) fn recent_seconds(now: Moment) -> Range<u64> {
    second(now).saturating_sub(WINDOW.as_secs())..second(now)
}

/// The number of the `STEP` that contains `now`.
pub(crate) fn step(now: Moment) -> u64 {
    second(now) / STEP.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sliding_window_adds_late_samples_to_newest_slot() {
        let mut window = SlidingWindow::<u32, 3>::default();
        for slot in [1, 2, 2, 5, 4] {
            *window.at(slot) += 1;
        }
        assert_eq!([1, 2, 4, 5].map(|slot| window.get(slot)), [None, Some(&2), None, Some(&2)]);
        assert_eq!([5, 6, 9].map(|slot| window.current(slot).sum::<u32>()), [4, 2, 0]);

        window.prune(9);
        assert_eq!(window.0.capacity(), 0);
    }
}
