//! Formats wall times as RFC 3339 in UTC, with milliseconds. The date and the seconds are cached,
//! so the wall clock is read only once per second.

use std::time::Duration;

use tradewind_model::moment::{Moment, WallTime};

use crate::access_log::json_text::three_digits;

/// A wall time as text.
pub(crate) type Text = [u8; SECOND + 4];

/// Formats the times of one batch of lines.
pub(crate) struct Timestamps {
    /// When the formatted second began.
    began: Moment,
    /// The timestamp that was formatted last.
    text: Text,
}

impl Timestamps {
    /// Creates a formatter. Its cached second lies in the far future, so the first time is always
    /// formatted in full.
    pub(crate) fn new() -> Timestamps {
        Timestamps { began: Moment::from_nanos(u64::MAX), text: *b"2000-01-01T00:00:00.000Z" }
    }

    /// Formats the moment `at`, whose wall time `wall` returns. An adjustment of the wall clock
    /// takes effect from the next second.
    pub(crate) fn text(&mut self, at: Moment, wall: impl FnOnce() -> WallTime) -> Text {
        let mut nanos = at.as_nanos().wrapping_sub(self.began.as_nanos());
        if at < self.began || nanos >= 1_000_000_000 {
            let wall = wall();
            nanos = wall.0 % 1_000 * 1_000_000;
            self.began = at - Duration::from_nanos(nanos);
            self.text[..SECOND].copy_from_slice(&second(wall));
        }

        self.text[SECOND..SECOND + 3].copy_from_slice(&three_digits(nanos / 1_000_000));
        self.text
    }
}

/// Formats a wall time up to and including the decimal point.
fn second(at: WallTime) -> [u8; SECOND] {
    let seconds = i64::try_from(at.0 / 1_000).unwrap_or(i64::MAX);
    let text = prost_types::Timestamp { seconds, nanos: 0 }.to_string();

    let mut second = *b"0000-00-00T00:00:00.";
    // A year after 9999 has too many digits, so its text is truncated.
    if let Some(whole) = text.as_bytes().first_chunk::<{ SECOND - 1 }>() {
        second[..SECOND - 1].copy_from_slice(whole);
    }
    second
}

/// The length of a timestamp up to and including the decimal point.
const SECOND: usize = "2000-01-01T00:00:00.".len();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_unix_time_as_iso_8601() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00."),
            (951_782_399_999, "2000-02-28T23:59:59."),
            (951_782_400_000, "2000-02-29T00:00:00."),
            (1_709_164_800_000, "2024-02-29T00:00:00."),
            (1_735_689_599_001, "2024-12-31T23:59:59."),
            (4_107_542_400_000, "2100-03-01T00:00:00."),
        ] {
            assert_eq!(second(WallTime(millis)), *text.as_bytes());
        }
    }

    fn text(times: &mut Timestamps, at: Moment, wall: u64) -> (String, bool) {
        let mut asked = false;
        let wall = || {
            asked = true;
            WallTime(wall)
        };
        let text = times.text(at, wall);
        (str::from_utf8(&text).unwrap().to_string(), asked)
    }

    fn expected(wall: u64) -> String {
        let second = second(WallTime(wall));
        format!("{}{:03}Z", str::from_utf8(&second).unwrap(), wall % 1_000)
    }

    #[test]
    fn timestamp_cache_reads_wall_clock_once_per_second() {
        let mut times = Timestamps::new();
        let (start, mut asked) = (Moment::from_nanos(1_000_000_123), 0);
        for passed in (0..10_000).step_by(7) {
            let (wall, at) = (1_735_689_595_432 + passed, start + Duration::from_millis(passed));
            let (text, looked) = text(&mut times, at, wall);
            assert_eq!(text, expected(wall));
            asked += u32::from(looked);
        }
        assert_eq!(asked, 11);
    }

    #[test]
    fn timestamps_follow_backward_clock_jump_within_one_second() {
        let mut times = Timestamps::new();
        let start = Moment::from_nanos(5_000_000_000);
        assert_eq!(text(&mut times, start, 7_000_900), (expected(7_000_900), true));
        let later = start + Duration::from_millis(99);
        assert_eq!(text(&mut times, later, 3_000_999), (expected(7_000_999), false));
        let later = start + Duration::from_millis(100);
        assert_eq!(text(&mut times, later, 3_001_000), (expected(3_001_000), true));
        let before = later - Duration::from_millis(1);
        assert_eq!(text(&mut times, before, 3_000_999), (expected(3_000_999), true));
    }
}
