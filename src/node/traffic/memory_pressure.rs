//! Decides from memory readings whether the node refuses new requests.
//!
//! Refusing requests is useful only while it frees memory. A node whose idle usage is above the
//! threshold would otherwise refuse requests for ever. Refusal therefore ends once usage no longer
//! falls, and starts again only when usage grows beyond that level. This module does no I/O.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// Whether the node currently refuses requests for lack of memory.
#[derive(Debug)]
pub(crate) enum MemoryPressure {
    /// Requests are accepted; `floor` is the lowest usage since refusal ended.
    Accepting { floor: u64 },
    /// Requests are refused. `low` is the usage after its last drop, and `fell` is the time of that
    /// drop.
    Refusing { low: u64, fell: Moment },
}

impl Default for MemoryPressure {
    fn default() -> MemoryPressure {
        MemoryPressure::Accepting { floor: 0 }
    }
}

impl MemoryPressure {
    /// Takes a reading of `used` bytes out of `limit`; returns whether to refuse requests now.
    pub(crate) fn update(&mut self, used: u64, limit: u64, now: Moment) -> bool {
        let share = |percent| limit / 100 * percent;
        *self = match *self {
            MemoryPressure::Accepting { floor } => {
                let floor = floor.min(used);
                let threshold = (floor + share(MARGIN_PERCENT))
                    .clamp(share(REFUSE_PERCENT), share(HARD_LIMIT_PERCENT));
                if used > threshold {
                    MemoryPressure::Refusing { low: used, fell: now }
                } else {
                    MemoryPressure::Accepting { floor }
                }
            }
            MemoryPressure::Refusing { .. } if used <= share(ACCEPT_PERCENT) => {
                MemoryPressure::Accepting { floor: used }
            }
            MemoryPressure::Refusing { low, .. } if used + share(MIN_DROP_PERCENT) <= low => {
                MemoryPressure::Refusing { low: used, fell: now }
            }
            MemoryPressure::Refusing { fell, .. }
                if used <= share(HARD_LIMIT_PERCENT) && now.since(fell) >= REFUSAL_TIMEOUT =>
            {
                MemoryPressure::Accepting { floor: used }
            }
            MemoryPressure::Refusing { low, fell } => MemoryPressure::Refusing { low, fell },
        };
        matches!(self, MemoryPressure::Refusing { .. })
    }
}

/// Percent of the limit above which requests are refused.
pub(super) const REFUSE_PERCENT: u64 = 90;
/// Percent of the limit at which requests are accepted again.
const ACCEPT_PERCENT: u64 = 85;
/// Percent of the limit above which requests are refused even if that frees nothing: the rest is
/// for requests in progress and for operators.
const HARD_LIMIT_PERCENT: u64 = 97;
/// By how many percent of the limit usage must grow before requests are refused again. The growth
/// is measured from the lowest usage since the last refusal.
const MARGIN_PERCENT: u64 = 3;
/// The smallest drop in usage that is not noise, in percent of the limit.
const MIN_DROP_PERCENT: u64 = 1;
/// Refusal ends when usage has not fallen for this long. The allocator returns freed memory within
/// ten seconds (`dirty_decay_ms` of jemalloc).
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(12);

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds one reading (percent of the limit) a second; returns the seconds at which the decision
    /// changed: refuse, accept, refuse, …
    fn changes(readings: impl IntoIterator<Item = u64>) -> Vec<usize> {
        let (mut pressure, mut refused) = (MemoryPressure::default(), false);
        let (mut changes, mut now) = (Vec::new(), Moment::START);
        for (second, percent) in readings.into_iter().enumerate() {
            now = now + Duration::from_secs(1);
            if pressure.update(percent * 1_000, 100_000, now) != refused {
                refused = !refused;
                changes.push(second);
            }
        }
        changes
    }

    /// Readings from (percent, seconds) pairs.
    fn steps(steps: &[(u64, usize)]) -> Vec<u64> {
        steps.iter().flat_map(|(percent, times)| std::iter::repeat_n(*percent, *times)).collect()
    }

    #[test]
    fn sheds_requests_during_each_memory_spike() {
        assert!(changes(60..=90).is_empty());
        let spike = [(60, 5), (91, 2), (88, 2), (86, 1), (85, 5)];
        assert_eq!(changes(steps(&spike)), [5, 10]);
        assert_eq!(changes(steps(&[spike, spike].concat())), [5, 10, 20, 25]);
    }

    #[test]
    fn shedding_continues_while_memory_usage_falls() {
        let course = [(96, 10), (95, 10), (93, 10), (91, 10), (88, 10), (85, 1)];
        assert_eq!(changes(steps(&course)), [0, 50]);
    }

    #[test]
    fn shedding_stops_when_high_memory_usage_stabilises() {
        // At rest between the two thresholds after a spike.
        assert_eq!(changes(steps(&[(80, 1), (92, 2), (87, 100)])), [1, 15]);
        // The threshold for refusing is unchanged from there.
        assert_eq!(changes(steps(&[(92, 2), (87, 20), (90, 9), (91, 1)])), [0, 14, 31]);
        // At rest above both thresholds.
        assert_eq!(changes(steps(&[(93, 100)])), [0, 12]);
        assert_eq!(changes(steps(&[(93, 20), (96, 20), (93, 20)])), [0, 12]);
    }

    #[test]
    fn shedding_resumes_when_memory_grows_above_plateau() {
        assert_eq!(changes(steps(&[(93, 20), (97, 1), (93, 50)])), [0, 12, 20, 33]);
        // A lower floor lowers the threshold.
        assert_eq!(changes(steps(&[(93, 20), (88, 1), (91, 1), (92, 1)])), [0, 12, 22]);
        assert_eq!(changes(steps(&[(93, 20), (70, 1), (90, 1), (91, 1)])), [0, 12, 22]);
    }

    #[test]
    fn always_sheds_requests_above_hard_memory_limit() {
        assert_eq!(changes(steps(&[(98, 1_000)])), [0]);
        // The margin never raises the threshold above the hard one.
        assert_eq!(changes(steps(&[(96, 20), (97, 20), (98, 50), (97, 50)])), [0, 12, 40, 102]);
        assert_eq!(changes(steps(&[(98, 50), (80, 1)])), [0, 50]);
    }
}
