//! The usual latency of a rule or target, and when it counts as slow.

use tradewind_model::moment::Moment;

use super::arrival::Region;
use crate::refusals::changes::BLAME_PERIOD;
use crate::times::TIMES;

/// Parts of the difference that the usual latency moves by in ten seconds.
const FALLS: f64 = 0.3;
const RISES: f64 = 0.01;
/// A target is slow at so many times its usual latency, and so many milliseconds more. A rule may fail over
/// to another continent, so it gets more of them.
const SLOW: f64 = 2.5;
const SLOW_MS: f64 = 20.0;
const NOTICED_MS: f64 = 300.0;

/// The median latency of a target from one region, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Median {
    /// Of the last requests.
    pub last_ms: f64,
    /// What it was over a longer time.
    pub usual_ms: f64,
    pub(super) at: Moment,
    /// When it was last not slow.
    timely: Moment,
}

/// The medians from each region, in the order of the regions' numbers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Medians(Vec<(Region, Median)>);

impl Median {
    /// What is usual falls quickly and rises slowly. A slow time does not become usual before `BLAME_PERIOD`
    /// has passed.
    pub(crate) fn after(known: Option<&Median>, last_ms: f64, now: Moment) -> Median {
        let first = Median { last_ms, usual_ms: last_ms, at: now, timely: now };
        let Some(&Median { usual_ms, timely, .. }) = known else { return first };
        if !is_slow(last_ms, usual_ms) {
            let gain = if last_ms < usual_ms { FALLS } else { RISES };
            Median { usual_ms: usual_ms + (last_ms - usual_ms) * gain, ..first }
        } else if now.since(timely) < BLAME_PERIOD {
            Median { usual_ms, timely, ..first }
        } else {
            first
        }
    }

    /// The latency from which visitors notice that a response is slow.
    pub(crate) fn noticed_from_ms(&self) -> f64 {
        self.usual_ms * SLOW + NOTICED_MS
    }
}

impl Medians {
    /// Learns from the median latency of the last seconds.
    pub(super) fn follow(&mut self, region: Region, last_ms: f64, now: Moment) {
        match self.position(region) {
            Ok(index) => self.0[index].1 = Median::after(Some(&self.0[index].1), last_ms, now),
            Err(index) => {
                self.0.reserve_exact(1);
                self.0.insert(index, (region, Median::after(None, last_ms, now)));
            }
        }
    }

    pub(super) fn get(&self, region: Region) -> Option<&Median> {
        Some(&self.0[self.position(region).ok()?].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Region, Median)> {
        self.0.iter()
    }

    pub(super) fn prune(&mut self, now: Moment) {
        self.0.retain(|(_, median)| now.since(median.at) < TIMES.traffic_retention);
    }

    fn position(&self, region: Region) -> Result<usize, usize> {
        self.0.binary_search_by_key(&region, |(region, _)| *region)
    }
}

/// The last and the usual latency of a target, from its medians for each rule. One late request of a quiet rule
/// must not decide them.
pub(super) fn of_most_rules(mut medians: Vec<&Median>) -> Option<(f64, f64)> {
    medians.sort_by(|one, other| one.usual_ms.total_cmp(&other.usual_ms));
    let usual_ms = medians[medians.len().checked_sub(1)? / 2].usual_ms;

    let newest = medians.iter().map(|it| it.at).max()?;
    medians.retain(|it| it.at == newest);
    if !medians.iter().any(|it| is_slow(it.last_ms, it.usual_ms)) {
        return Some((usual_ms, usual_ms));
    }
    medians.sort_by(|one, other| one.last_ms.total_cmp(&other.last_ms));
    Some((medians[medians.len() / 2].last_ms, usual_ms))
}

/// Whether a latency is much higher than the usual one.
pub(super) fn is_slow(last_ms: f64, usual_ms: f64) -> bool {
    last_ms > usual_ms * SLOW + SLOW_MS
}
