//! The source of `Moment`s and `WallTime`s.
//!
//! The deterministic crates take times as arguments, and the layers above them read the
//! times from `Clock`. Code that only measures a duration or sets a timer uses `Instant` directly.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tradewind_model::moment::{Moment, WallTime};

/// The monotonic clock of this process, and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Starts a clock at one second after `Moment::START`, so that zero can mean "never".
    #[expect(clippy::new_without_default, reason = "moments of two clocks are not comparable")]
    pub fn new() -> Clock {
        Clock { start: Instant::now() }
    }

    pub fn now(&self) -> Moment {
        Moment::START + FIRST + self.start.elapsed()
    }

    pub fn at(&self, instant: Instant) -> Moment {
        Moment::START + FIRST + instant.saturating_duration_since(self.start)
    }

    /// Converts a `Moment` to an `Instant`, for timers.
    pub fn instant(&self, at: Moment) -> Instant {
        self.start + at.since(Moment::START + FIRST)
    }

    /// Converts a past wall time to a `Moment`. Returns `None` for a time before this clock
    /// started.
    pub fn moment_at(&self, wall: WallTime) -> Option<Moment> {
        let ago = Duration::from_millis(self.wall().0.saturating_sub(wall.0));
        let now = self.now();
        let uptime = now.since(Moment::START + FIRST);
        if uptime > ago { Some(now - ago) } else { None }
    }

    /// The wall time of a recent moment.
    pub fn wall_at(&self, at: Moment) -> WallTime {
        let ago = u64::try_from(self.now().since(at).as_millis()).unwrap_or(u64::MAX);
        WallTime(self.wall().0.saturating_sub(ago))
    }

    /// The wall time of a recent moment, in nanoseconds since 1970.
    pub(crate) fn wall_nanos_at(&self, at: Moment) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let then = since.saturating_sub(self.now().since(at));
        u64::try_from(then.as_nanos()).unwrap_or(u64::MAX)
    }

    pub fn wall(&self) -> WallTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The offset of a clock's first moment from `Moment::START`.
const FIRST: Duration = Duration::from_secs(1);
