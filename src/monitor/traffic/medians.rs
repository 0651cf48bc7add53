//! Tracks the usual latency of a rule or target, and decides when a latency is slow.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_replication::times::TIMES;

use super::arrival::RegionIndex;
use crate::detector::{MAX_SCORE, MIN_BASELINE, RECENT_BAD, SLOW_FACTOR};
use crate::refusals::changes::BLAME_PERIOD;

/// The smoothing factor, per ten seconds, with which the usual latency follows the lower median of
/// many requests.
const FALL_GAIN: f64 = 0.3;
const RISE_GAIN: f64 = 0.01;
/// Slow medians that are this far apart come from different requests.
const LASTING_SLOWNESS: Duration = Duration::from_secs(30);
const TARGET_MARGIN_MS: f64 = 20.0;
/// The latency margin for a rule. It is larger than for a target, because a rule may fail over to
/// another continent.
const RULE_MARGIN_MS: f64 = 300.0;

/// The median latency of a target from one region, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Median {
    /// The median of the latest requests.
    pub last_ms: f64,
    /// The long-term average of the median.
    pub usual_ms: f64,
    pub(super) at: Moment,
    /// The last time at which the median was not slow.
    timely: Moment,
    /// The number of requests behind `usual_ms`.
    weight: f64,
    streak: Option<SlowStreak>,
    /// The time and the value of the last slow median. The first median is included, because
    /// nothing shows that it is timely.
    last_slow: (Moment, f64),
}

/// The median from each region, sorted by region index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Medians(Vec<(RegionIndex, Median)>);

/// The slow medians since the last timely one.
#[derive(Clone, Copy, Debug, PartialEq)]
struct SlowStreak {
    since: Moment,
    requests: f64,
    /// The sum of the logarithms of the requests' slowdowns. One request adds at most a quarter of
    /// the `MAX_SCORE` that proves slowness.
    excess: f64,
}

impl Median {
    /// Returns `known` updated with the median `last_ms` of some new `requests`.
    ///
    /// The usual latency falls quickly and rises slowly. Proven slowness becomes usual only after
    /// `BLAME_PERIOD`.
    pub(crate) fn after(
        known: Option<&Median>,
        last_ms: f64,
        requests: f64,
        now: Moment,
    ) -> Median {
        let first = Median {
            last_ms,
            usual_ms: last_ms,
            weight: requests,
            at: now,
            timely: now,
            streak: None,
            last_slow: (now, last_ms),
        };
        let Some(known) = known else { return first };

        let mut next = Median { last_ms, at: now, ..*known };
        if is_slow(last_ms, known.usual_ms) {
            if now.since(known.timely) >= BLAME_PERIOD {
                return first;
            }
            next.last_slow = (now, last_ms);
            let streak =
                next.streak.get_or_insert(SlowStreak { since: now, requests: 0.0, excess: 0.0 });
            streak.requests += requests;
            streak.excess += requests * (last_ms / known.usual_ms).ln().min(MAX_SCORE / 4.0);

            // Keep the streak apart, unless the usual latency rests on a few lucky requests.
            if known.weight >= MIN_BASELINE
                || streak.requests < MIN_BASELINE
                || next.evidence() >= MAX_SCORE
            {
                return next;
            }
            next.learn_streak();
        } else {
            next.learn_streak();
            next.learn(last_ms / next.usual_ms, requests);
        }
        Median { timely: now, ..next }
    }

    /// Ends the streak of slow medians, and learns it if it was ordinary variation.
    fn learn_streak(&mut self) {
        let is_ordinary = self.evidence() < MAX_SCORE;
        if let Some(streak) = self.streak.take().filter(|_| is_ordinary) {
            self.learn((streak.excess / streak.requests).exp(), streak.requests);
        }
    }

    /// Moves the usual latency towards `factor` times its value. The median of a few requests has
    /// little weight, because the usual latency would otherwise follow the luckiest ones.
    fn learn(&mut self, factor: f64, requests: f64) {
        self.weight += requests;
        let fall_gain =
            if factor < 1.0 { FALL_GAIN * (requests / RECENT_BAD).min(1.0) } else { 0.0 };
        let gain = (requests / self.weight).max(fall_gain).max(RISE_GAIN);
        self.usual_ms *= factor.powf(gain);
    }

    /// The evidence that the latency has risen. A usual latency from few requests is uncertain.
    pub(super) fn evidence(&self) -> f64 {
        let certainty = self.weight / (self.weight + MIN_BASELINE);
        self.streak.map_or(0.0, |it| it.excess * certainty)
    }

    /// Whether the median has been slow repeatedly, and is not yet accepted as usual. Nodes seldom test
    /// such a target, so a lack of requests does not show that it has recovered.
    fn is_lastingly_slow(&self, now: Moment) -> bool {
        self.streak.is_some_and(|streak| self.at.since(streak.since) >= LASTING_SLOWNESS)
            && now.since(self.timely) < BLAME_PERIOD
    }

    /// When the current streak of slow medians began.
    pub(crate) fn slow_since(&self) -> Option<Moment> {
        self.streak.map(|it| it.since)
    }

    pub(crate) fn is_measured_since(&self, since: Moment) -> bool {
        self.at >= since
    }

    /// The latency of a slowdown after `since`, even if it has ended, or else the latest latency.
    /// `None` if there is no median since then.
    pub(crate) fn worst_ms_since(&self, since: Moment) -> Option<f64> {
        let (slow_at, slow_ms) = self.last_slow;
        let slow_ms = if slow_at >= since { slow_ms } else { 0.0 };
        self.is_measured_since(since).then_some(self.last_ms.max(slow_ms))
    }

    /// The latency above which clients notice that a response is slow.
    pub(crate) fn noticed_from_ms(&self) -> f64 {
        self.usual_ms * SLOW_FACTOR + RULE_MARGIN_MS
    }
}

impl Medians {
    /// Learns from the median latency of the last seconds.
    pub(super) fn follow(&mut self, region: RegionIndex, last_ms: f64, requests: f64, now: Moment) {
        match self.position(region) {
            Ok(index) => {
                self.0[index].1 = Median::after(Some(&self.0[index].1), last_ms, requests, now)
            }
            Err(index) => {
                self.0.reserve_exact(1);
                self.0.insert(index, (region, Median::after(None, last_ms, requests, now)));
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
/// across rules, and returns the usual latency twice unless the slow requests prove a change.
pub(super) fn of_most_rules(mut medians: Vec<&Median>) -> Option<(f64, f64)> {
    medians.sort_by(|one, other| one.usual_ms.total_cmp(&other.usual_ms));
    let usual_ms = medians[medians.len().checked_sub(1)? / 2].usual_ms;

    let newest = medians.iter().map(|it| it.at).max()?;
    medians.retain(|it| it.at == newest);
    if medians.iter().map(|it| it.evidence()).sum::<f64>() < MAX_SCORE {
        return Some((usual_ms, usual_ms));
    }

    medians.sort_by(|one, other| one.last_ms.total_cmp(&other.last_ms));
    Some((medians[medians.len() / 2].last_ms, usual_ms))
}

/// Whether a latency is much higher than the usual one.
pub(crate) fn is_slow(last_ms: f64, usual_ms: f64) -> bool {
    last_ms > usual_ms * SLOW_FACTOR + TARGET_MARGIN_MS
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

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
            medians.follow(region, 20.0, 50.0, at(0));
            slow_at.iter().for_each(|second| medians.follow(region, 400.0, 1.0, at(*second)));

            medians.prune(at(pruned_at));

            assert_eq!(medians.get(region).is_some(), is_kept, "{slow_at:?}, {pruned_at}");
        }
    }

    /// Whether a target is slow after each of these single requests, which arrive ten seconds apart.
    fn verdicts(latencies: impl Iterator<Item = f64>) -> Vec<bool> {
        let mut median = None;
        let judge = |(step, ms): (u64, f64)| {
            let now = Moment::START + Duration::from_secs(10 * step);
            let next = Median::after(median.as_ref(), ms, 1.0, now);
            median = Some(next);
            of_most_rules(vec![&next]).is_some_and(|(last, usual)| is_slow(last, usual))
        };
        (0..).zip(latencies).map(judge).collect()
    }

    #[test]
    fn slowness_needs_several_late_responses() {
        let after_usual = |late: &[f64]| verdicts([30.0; 40].iter().chain(late).copied()).pop();
        assert_eq!(after_usual(&[60_000.0]), Some(false));
        assert_eq!(after_usual(&[430.0; 6]), Some(true));
        assert_eq!(after_usual(&[430.0, 430.0, 430.0, 430.0, 430.0, 430.0, 30.0]), Some(false));
    }

    #[test]
    fn widely_varying_latency_of_a_quiet_rule_is_rarely_slow() {
        let mut rng = tradewind_test_support::seeded();
        let mut slow = 0;
        for _ in 0..200 {
            // A log-normal distribution whose 99th percentile is ten times its median.
            let mut normal = || (0..12).map(|_| rng.random::<f64>()).sum::<f64>() - 6.0;
            let found = verdicts((0..180).map(|_| 80.0 * normal().exp()));
            slow += found.into_iter().filter(|is_slow| *is_slow).count();
        }
        assert!(slow <= 10, "{slow} of 36,000 verdicts are slow");
    }
}
