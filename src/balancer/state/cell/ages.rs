//! The ages of a few requests that wait at a target. An old request probably occupies its worker for
//! much longer, so it counts as more load than a new one.
//!
//! Age matters only if a target has few workers, so only the first few requests are tracked.

use tradewind_model::moment::Moment;

use crate::estimate::shared::{Float, SharedMoment, ms_between};

/// The start times of a few waiting requests, and the median service times of their rules.
#[derive(Debug, Default)]
pub(crate) struct Ages {
    /// When each request began, or `Moment::START` in a free slot.
    begun: [SharedMoment; SLOTS],
    median_ms: [Float; SLOTS],
}

impl Ages {
    pub(crate) fn add(&self, begun: Moment, median_ms: f64) {
        if let Some(slot) = self.begun.iter().position(|slot| slot.replace(Moment::START, begun)) {
            self.median_ms[slot].store(median_ms);
        }
    }

    pub(crate) fn remove(&self, begun: Moment) {
        // Ignore the result, because all slots may have been taken when the request began.
        let _ = self.begun.iter().any(|slot| slot.replace(begun, Moment::START));
    }

    pub(crate) fn clear(&self) {
        for slot in &self.begun {
            slot.store(Moment::START);
        }
    }

    /// The extra load of old waiting requests, on top of the load of 1 that each request has.
    ///
    /// This is a mean, not a sum. When all targets have become slow, a sum would make two old
    /// requests outweigh four new requests that occupy all workers of another target.
    pub(crate) fn extra_load(&self, net_ms: f64, now: Moment) -> f64 {
        let extra = |(age_ms, median_ms): (f64, f64)| {
            ((age_ms - net_ms) / median_ms.max(f64::MIN_POSITIVE)).clamp(1.0, MAX_LOAD) - 1.0
        };

        let add = |(sum, count): (f64, f64), extra| (sum + extra, count + 1.0);
        let (sum, count) = self.held(now).map(extra).fold((0.0, 0.0), add);
        sum / count.max(1.0)
    }

    /// The age of each request, and the median service time of its rule, in ms.
    pub(crate) fn held(&self, now: Moment) -> impl Iterator<Item = (f64, f64)> {
        let slots = self.begun.iter().map(SharedMoment::load).zip(&self.median_ms);
        let held = slots.filter(|(begun, _)| *begun != Moment::START);
        held.map(move |(begun, median_ms)| (ms_between(begun, now), median_ms.load()))
    }
}

const SLOTS: usize = 4;
/// The highest load of a single request. A long poll must not keep all traffic away from its
/// target.
const MAX_LOAD: f64 = 4.0;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::ms;

    #[test]
    fn several_overdue_requests_add_same_load_as_one() {
        let ages = Ages::default();
        for begun in [1.0, 2.0, 3.0] {
            ages.add(Moment::START + ms(begun), 100.0);
            assert_eq!(ages.extra_load(0.0, Moment::START + ms(100.0)), 0.0);
            assert_eq!(ages.extra_load(0.0, Moment::START + ms(900.0)), 3.0);
        }
    }
}
