//! Tracks the usual latency of a rule or target, and decides when a latency is slow.

use std::time::Duration;

use tradewind_model::moment::Moment;

use super::arrival::RegionIndex;
use crate::refusals::changes::BLAME_PERIOD;
use crate::times::TIMES;

/// The smoothing factor, per ten seconds, with which the usual latency follows a lower median.
const FALL_GAIN: f64 = 0.3;
const RISE_GAIN: f64 = 0.01;
/// Slow medians that are this far apart come from different requests.
const LASTING_SLOWNESS: Duration = Duration::from_secs(30);
/// A latency is slow above this multiple of the usual latency, plus a margin.
const SLOW_FACTOR: f64 = 2.5;
const TARGET_MARGIN_MS: f64 = 20.0;
/// The latency margin for a rule. It is larger than for a target, because a rule may fail over to
/// another continent.
const RULE_MARGIN_MS: f64 = 300.0;

/// The median latency of a target from one region, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Median {
    /// The median of the latest requests.
    pub last_ms: f64,
    /// The long-term average of the median.
    pub usual_ms: f64,
    pub(super) at: Moment,
    /// The last time at which the median was not slow.
    timely: Moment,
    /// When the median was first slow, if it is now.
    slow_since: Option<Moment>,
}

/// The median from each region, sorted by region index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Medians(Vec<(RegionIndex, Median)>);

impl Median {
    /// Returns `known` updated with the new median `last_ms`. The usual latency falls quickly and
    /// rises slowly. A slow latency becomes the usual one only after `BLAME_PERIOD`.
    pub(crate) fn after(known: Option<&Median>, last_ms: f64, now: Moment) -> Median {
        let first = Median { last_ms, usual_ms: last_ms, at: now, timely: now, slow_since: None };
        let Some(&Median { usual_ms, timely, slow_since, .. }) = known else { return first };

        if !is_slow(last_ms, usual_ms) {
            let gain = if last_ms < usual_ms { FALL_GAIN } else { RISE_GAIN };
            Median { usual_ms: usual_ms + (last_ms - usual_ms) * gain, ..first }
        } else if now.since(timely) < BLAME_PERIOD {
            Median { usual_ms, timely, slow_since: slow_since.or(Some(now)), ..first }
        } else {
            first
        }
    }

    /// Whether the median has been slow repeatedly, and is not yet accepted as usual. Nodes seldom test
    /// such a target, so a lack of requests does not show that it has recovered.
    fn is_lastingly_slow(&self, now: Moment) -> bool {
        self.slow_since.is_some_and(|since| self.at.since(since) >= LASTING_SLOWNESS)
            && now.since(self.timely) < BLAME_PERIOD
    }

    /// The latency above which clients notice that a response is slow.
    pub(crate) fn noticed_from_ms(&self) -> f64 {
        self.usual_ms * SLOW_FACTOR + RULE_MARGIN_MS
    }
}

impl Medians {
    /// Learns from the median latency of the last seconds.
    pub(super) fn follow(&mut self, region: RegionIndex, last_ms: f64, now: Moment) {
        match self.position(region) {
            Ok(index) => self.0[index].1 = Median::after(Some(&self.0[index].1), last_ms, now),
            Err(index) => {
                self.0.reserve_exact(1);
                self.0.insert(index, (region, Median::after(None, last_ms, now)));
            }
        }
    }

    pub(super) fn get(&self, region: RegionIndex) -> Option<&Median> {
        Some(&self.0[self.position(region).ok()?].1)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(RegionIndex, Median)> {
        self.0.iter()
    }

    pub(super) fn prune(&mut self, now: Moment) {
        self.0.retain(|(_, median)| {
            now.since(median.at) < TIMES.traffic_retention || median.is_lastingly_slow(now)
        });
    }

    pub(super) fn has_lasting_slowness(&self, now: Moment) -> bool {
        self.0.iter().any(|(_, median)| median.is_lastingly_slow(now))
    }

    fn position(&self, region: RegionIndex) -> Result<usize, usize> {
        self.0.binary_search_by_key(&region, |(region, _)| *region)
    }
}

/// Combines a target's per-rule medians into its latest and its usual latency. Takes the median
/// across rules, so that one late request of a quiet rule does not decide the result.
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
    last_ms > usual_ms * SLOW_FACTOR + TARGET_MARGIN_MS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traffic::arrival::RegionNames;

    #[test]
    fn idle_latency_stats_are_kept_only_after_repeated_slowness() {
        let at = |seconds| Moment::START + Duration::from_secs(seconds);
        let region = RegionNames::default().number("fra");
        for (slow_at, pruned_at, is_kept) in
            [(&[10][..], 900, false), (&[10, 100], 900, true), (&[10, 100], 4_000, false)]
        {
            let mut medians = Medians::default();
            medians.follow(region, 20.0, at(0));
            slow_at.iter().for_each(|second| medians.follow(region, 400.0, at(*second)));

            medians.prune(at(pruned_at));

            assert_eq!(medians.get(region).is_some(), is_kept, "{slow_at:?}, {pruned_at}");
        }
    }
}
