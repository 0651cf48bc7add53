//! Detects whether the traffic threads lack CPU time, from the scheduler statistics of Linux.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_platform::os;

/// The share of time that a thread must run or wait for a core to be considered saturated.
const SATURATED_SHARE: f64 = 0.9;
/// The measurement period, which is long enough to ignore short bursts.
const PERIOD: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct ThreadLoad {
    /// The statistics file of each traffic thread, and its last reading.
    threads: Vec<(PathBuf, Option<Duration>)>,
    read_at: Moment,
    is_saturated: bool,
}

impl ThreadLoad {
    /// Whether a thread was saturated in the last period.
    pub(super) fn is_saturated(&mut self, now: Moment) -> bool {
        let elapsed = now.since(self.read_at);
        if elapsed < PERIOD {
            return self.is_saturated;
        }
        if self.threads.is_empty() {
            self.threads = traffic_threads().map(|file| (file, None)).collect();
        }

        self.read_at = now;
        self.is_saturated = false;
        for (file, last) in &mut self.threads {
            let reading = fs::read_to_string(file).ok().and_then(|text| runnable_time(&text));
            let previous = std::mem::replace(last, reading);
            if let Some((after, before)) = reading.zip(previous) {
                self.is_saturated |=
                    after.saturating_sub(before) >= elapsed.mul_f64(SATURATED_SHARE);
            }
        }
        self.is_saturated
    }
}

fn traffic_threads() -> impl Iterator<Item = PathBuf> {
    os::list_proc("self/task")
        .into_iter()
        .filter(|task| {
            fs::read_to_string(task.join("comm")).is_ok_and(|name| name.trim() == "traffic")
        })
        .map(|task| task.join("schedstat"))
}

/// Adds up the first two fields of `schedstat`: the nanoseconds on a core and in the run queue.
fn runnable_time(schedstat: &str) -> Option<Duration> {
    schedstat
        .split_whitespace()
        .take(2)
        .map(|number| number.parse().ok().map(Duration::from_nanos))
        .sum()
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples::s;

    use super::*;

    #[test]
    fn thread_is_saturated_when_always_running_or_runnable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut load =
            ThreadLoad { threads: vec![(file.path().to_owned(), None)], ..Default::default() };
        for (second, running, waiting, expected) in [
            (10, 50, 0, false),
            (20, 57, 1, false),
            (30, 67, 1, true),
            (40, 68, 10, true),
            (50, 69, 10, false),
        ] {
            fs::write(&file, format!("{running}000000000 {waiting}000000000 7\n")).unwrap();
            assert_eq!(load.is_saturated(s(second)), expected, "{second}");
        }
    }
}
