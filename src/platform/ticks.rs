//! Aligns the timers of periodic tasks, so that an idle process wakes less often.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

static ORIGIN: LazyLock<Instant> = LazyLock::new(|| std::time::Instant::now().into());
/// The coarsest grid to which timers are aligned. A timer with a longer period ends at the nearest
/// multiple of this step.
const MAX_STEP: Duration = Duration::from_secs(1);

/// Sleeps for about one `period`, and wakes together with other periodic tasks. The period should
/// divide a second evenly, or be longer than a second.
pub fn sleep(period: Duration) -> Sleep {
    tokio::time::sleep_until(next(period))
}

/// Creates an interval that ticks immediately, and then at aligned instants.
pub fn interval(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(next(period) - 2 * period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// The aligned instant that is nearest to one `period` from now.
fn next(period: Duration) -> Instant {
    let step = period.min(MAX_STEP);
    let latest = Instant::now() + period + step / 2;
    latest - Duration::from_nanos(((latest - *ORIGIN).as_nanos() % step.as_nanos()) as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn periodic_tasks_wake_on_aligned_ticks() {
        let mut tasks = tokio::task::JoinSet::new();
        for (start, period) in [(10, 250), (170, 250), (333, 500), (901, 1_000), (40, 3_000)] {
            tasks.spawn(async move {
                tokio::time::sleep(Duration::from_millis(start)).await;
                let (period, mut wakes) = (Duration::from_millis(period), Vec::new());
                for _ in 0..4 {
                    sleep(period).await;
                    wakes.push(Instant::now());
                }
                assert_eq!(wakes[3] - wakes[0], 3 * period);
                wakes
            });
        }
        let wakes = BTreeSet::from_iter(tasks.join_all().await.concat());
        assert!(
            wakes.iter().all(|at| (*at - *wakes.first().unwrap()).as_millis().is_multiple_of(250))
        );
    }
}
