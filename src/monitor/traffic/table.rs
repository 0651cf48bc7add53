//! A table that holds the recent traffic (a row) and the chart data (a timeline) of each rule or
//! node.
//!
//! A copy of a table shares its rows, and a row is copied only if it changes while that copy exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::timelines::Timeline;

/// The limit above which timelines without a row are dropped, oldest first.
const MAX_TIMELINES: usize = 20_000;

#[derive(Clone, Debug)]
pub(crate) struct TrafficTable<K, R> {
    slots: BTreeMap<K, TrafficSlot<R>>,
    rows: usize,
}

/// The row and the timeline of one key. The timeline lasts for a day, and so outlives the row.
#[derive(Clone, Debug)]
struct TrafficSlot<R> {
    row: Option<Arc<R>>,
    timeline: Arc<Timeline>,
}

impl<K, R> Default for TrafficTable<K, R> {
    fn default() -> TrafficTable<K, R> {
        TrafficTable { slots: BTreeMap::new(), rows: 0 }
    }
}

impl<K: Clone + Ord, R: Clone> TrafficTable<K, R> {
    pub(crate) fn get(&self, key: &K) -> Option<&R> {
        self.slots.get(key)?.row.as_deref()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &R)> {
        self.slots.iter().filter_map(|(key, slot)| Some((key, slot.row.as_deref()?)))
    }

    pub(super) fn timeline(&self, key: &K) -> Option<&Timeline> {
        Some(&self.slots.get(key)?.timeline)
    }

    pub(super) fn timeline_count(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut R> {
        self.slots.get_mut(key)?.row.as_mut().map(Arc::make_mut)
    }

    pub(super) fn rows_mut(&mut self) -> impl Iterator<Item = &mut R> {
        self.slots.values_mut().filter_map(|slot| slot.row.as_mut().map(Arc::make_mut))
    }

    /// The row and the timeline of a key. A missing row is added unless there are `max_rows` already.
    pub(super) fn entry(
        &mut self,
        key: &K,
        max_rows: usize,
        new: impl FnOnce() -> R,
    ) -> Option<(&mut R, &mut Timeline)> {
        let slot = if self.rows < max_rows {
            self.slots
                .entry(key.clone())
                .or_insert_with(|| TrafficSlot { row: None, timeline: Arc::default() })
        } else {
            self.slots.get_mut(key).filter(|slot| slot.row.is_some())?
        };

        self.rows += usize::from(slot.row.is_none());
        let row = slot.row.get_or_insert_with(|| Arc::new(new()));
        Some((Arc::make_mut(row), Arc::make_mut(&mut slot.timeline)))
    }

    pub(super) fn remove(&mut self, key: &K) {
        if self.slots.remove(key).is_some_and(|slot| slot.row.is_some()) {
            self.rows -= 1;
        }
    }

    /// Closes `step` in each timeline, and drops the rows that are no longer needed. `timelines` is
    /// the number of timelines in all tables.
    pub(super) fn end_step(
        &mut self,
        step: u32,
        timelines: usize,
        is_needed: impl Fn(&mut R) -> bool,
    ) {
        for slot in self.slots.values_mut() {
            Arc::make_mut(&mut slot.timeline).close(step, timelines);
            if slot.row.take_if(|row| !is_needed(Arc::make_mut(row))).is_some() {
                self.rows -= 1;
            }
        }

        let mut ends: Vec<u32> = self.slots.values().map(|slot| slot.timeline.end()).collect();
        ends.sort_unstable();
        let last_dropped = ends.into_iter().nth_back(MAX_TIMELINES).unwrap_or(0);
        self.slots.retain(|_, slot| slot.row.is_some() || slot.timeline.end() > last_dropped);
    }
}
