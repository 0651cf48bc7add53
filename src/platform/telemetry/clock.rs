//! The source of `Moment`s and `WallTime`s.
//!
//! `model`, `engine` and `routing` take them as arguments; the layers above read them here. Code
//! that only measures a duration or sets a timer uses `Instant` directly.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tradewind_model::moment::{Moment, WallTime};

/// The monotonic clock of this process, and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// A clock that starts now, a second after `Moment::START`: zero can mean "never".
    #[expect(clippy::new_without_default, reason = "moments of two clocks are not comparable")]
    pub fn new() -> Clock {
        Clock { start: Instant::now() }
    }

    /// The current moment.
    pub fn now(&self) -> Moment {
        Moment::START + FIRST + self.start.elapsed()
    }

    /// The moment of an instant.
    pub fn at(&self, instant: Instant) -> Moment {
        Moment::START + FIRST + instant.saturating_duration_since(self.start)
    }

    /// The instant of a moment, for timers.
    pub fn instant(&self, at: Moment) -> Instant {
        self.start + at.since(Moment::START + FIRST)
    }

    /// A time of the wall clock as a moment; none from before the start.
    pub fn moment_at(&self, wall: WallTime) -> Option<Moment> {
        let ago = Duration::from_millis(self.wall().0.saturating_sub(wall.0));
        Some(self.now()).filter(|now| now.since(Moment::START + FIRST) > ago).map(|now| now - ago)
    }

    /// The wall time of a recent moment.
    pub fn wall_at(&self, at: Moment) -> WallTime {
        let ago = u64::try_from(self.now().since(at).as_millis()).unwrap_or(u64::MAX);
        WallTime(self.wall().0.saturating_sub(ago))
    }

    /// The same in nanoseconds since 1970.
    pub(crate) fn wall_nanos_at(&self, at: Moment) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let then = since.saturating_sub(self.now().since(at));
        u64::try_from(then.as_nanos()).unwrap_or(u64::MAX)
    }

    /// The current wall time.
    pub fn wall(&self) -> WallTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The first moment that is ever read.
const FIRST: Duration = Duration::from_secs(1);
