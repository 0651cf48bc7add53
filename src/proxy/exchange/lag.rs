//! Tracks how late a traffic thread runs its tasks, so that targets are not blamed for timeouts
//! that the thread has caused.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// The shortest delay that is recorded. Shorter delays occur on any busy machine.
const MIN_DELAY: Duration = Duration::from_millis(400);
/// How often, at most, a request's task waits for the scheduler before it has a response. The
/// thread's lag can delay each of these turns.
const TURNS: u32 = 8;

/// When a task last ran late, and by how much.
#[derive(Default)]
pub(crate) struct Lag(Cell<Option<(Instant, Duration)>>);

impl Lag {
    /// Records that a task which was scheduled for `due` runs at `now`.
    #[inline]
    pub(crate) fn note(&self, due: Instant, now: Instant) {
        let delay = now.saturating_duration_since(due);
        if delay >= MIN_DELAY {
            self.0.set(Some((now, delay)));
        }
    }

    /// Whether the thread's own delays may have used up a `timeout` that started at `begun`.
    pub(crate) fn explains(&self, begun: Instant, timeout: Duration) -> bool {
        self.0.get().is_some_and(|(at, delay)| at > begun && delay * TURNS >= timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_attributed_to_lag_only_after_long_stall() {
        let (start, ms) = (Instant::now(), Duration::from_millis);
        for (delay, begun, timeout, is_explained) in [
            (2_000, 0, 3_000, true),
            (2_000, 0, 30_000, false),
            (2_000, 2_001, 3_000, false),
            (100, 0, 100, false),
        ] {
            let lag = Lag::default();
            lag.note(start, start + ms(delay));
            assert_eq!(
                lag.explains(start + ms(begun), ms(timeout)),
                is_explained,
                "{delay} {begun} {timeout}"
            );
        }
    }
}
