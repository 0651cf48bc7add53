//! Decides from memory readings how many stalled responses end, so that no request has to be refused.
//!
//! Pure. The allocator reuses freed memory at once, but readings show it only seconds later. So after
//! enough responses have ended, only further growth counts.

use std::time::Duration;

use tradewind_model::moment::Moment;

/// The last reading for which enough responses have ended, and its time.
#[derive(Debug, Default)]
pub(super) struct StallPressure(Option<(u64, Moment)>);

impl StallPressure {
    /// Takes a reading, and returns the part of it that is not about to be freed. `end` ends up to so
    /// many responses that have stalled for at least so long, and returns their number.
    pub(super) fn update(
        &mut self,
        used: u64,
        limit: u64,
        now: Moment,
        end: impl FnOnce(u64, Duration) -> u64,
    ) -> u64 {
        let share = |percent| limit / 100 * percent;
        self.0.take_if(|(reading, at)| {
            used > *reading + share(STEP) || now.since(*at) > RELEASE_DELAY
        });
        if used > share(BEGIN) && self.0.is_none() {
            let wanted = (used - share(GOAL)).div_ceil(RESPONSE_BYTES);
            let ended = end(wanted, if used > share(URGENT) { Duration::ZERO } else { PAUSED });
            self.0 = (ended * 2 >= wanted).then_some((used, now));
        }
        if self.0.is_some() && used < share(CRITICAL) { used.min(share(BEGIN)) } else { used }
    }
}

/// After a hand-over, two processes or more share the limit, so paused responses end much sooner.
pub(super) fn make_room_for_successor(
    used: u64,
    limit: u64,
    end: impl FnOnce(u64, Duration) -> u64,
) {
    end(used.saturating_sub(limit / 100 * HANDED_OVER) / RESPONSE_BYTES, PAUSED);
}

const HANDED_OVER: u64 = 25;
/// Percent of the limit above which paused responses end. The cache has begun to shrink before.
const BEGIN: u64 = 82;
const GOAL: u64 = 75;
/// Above this, a short stall is enough, because requests would soon be refused.
const URGENT: u64 = 88;
/// From here on, memory counts as used until readings show otherwise.
const CRITICAL: u64 = 95;
/// Smaller growth is noise.
const STEP: u64 = 2;
/// A slow client that keeps reading stalls its response for less than this.
const PAUSED: Duration = Duration::from_secs(15);
/// What a stalled response is taken to hold.
const RESPONSE_BYTES: u64 = 384 << 10;
const RELEASE_DELAY: Duration = Duration::from_secs(12);

#[cfg(test)]
mod tests {
    use tradewind_model::samples::s;

    use super::*;

    #[test]
    fn a_former_process_ends_pauses_only_above_a_quarter_of_the_limit() {
        for (used, ends) in [(60 << 20, false), (130 << 20, true)] {
            make_room_for_successor(used, 256 << 20, |count, stalled| {
                assert_eq!((count > 0, stalled), (ends, PAUSED));
                count
            });
        }
    }

    #[test]
    fn responses_end_once_for_each_growth_and_only_then_does_the_reading_count_less() {
        let mut pressure = StallPressure::default();
        // One response holds one percent.
        let mut read = |percent: u64, second, stalled: u64| {
            let mut asked = None;
            let end = |count: u64, age| {
                asked = Some((count, age));
                count.min(stalled)
            };
            (
                pressure.update(percent * RESPONSE_BYTES, 100 * RESPONSE_BYTES, s(second), end)
                    / RESPONSE_BYTES,
                asked,
            )
        };
        assert_eq!(read(82, 0, 50), (82, None));
        assert_eq!(read(85, 1, 50), (82, Some((10, PAUSED))));
        assert_eq!(read(86, 2, 50), (82, None));
        assert_eq!(read(92, 3, 50), (82, Some((17, Duration::ZERO))));
        assert_eq!(read(92, 20, 1), (92, Some((17, Duration::ZERO))), "something else holds it");
        assert_eq!(read(96, 21, 50).0, 96);
    }
}
