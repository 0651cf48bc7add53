//! Detects when the share of bad requests is high or has risen. The caller defines which requests
//! are bad.
//!
//! This is a CUSUM test: each bad request raises a score, and each good request lowers it. The time
//! since the score was last 0 is a *run*, which becomes an incident once chance does not explain
//! it. The baseline is learned only outside of runs, so an incident that lasts for hours does not
//! become normal.
//!
//! Scanners and long polls add bad requests, whereas a fault turns good requests into bad ones.
//! This difference decides how certain a rise is.

pub(crate) mod harm;
mod incident;
mod loss;

use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::detector::harm::Harm;
pub(crate) use crate::detector::incident::Incident;

/// The reference with which a detector compares the current traffic.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Norm {
    /// A fixed share of 5 % bad requests, regardless of past traffic.
    Rare,
    /// The share of bad requests in past traffic.
    Usual,
    /// Like `Usual`, but a past share of at least `share` is treated as the normal behaviour of
    /// these clients, and rises are then ignored. That behaviour may take `delay` seconds to
    /// appear.
    Baseline { share: f64, delay: u64 },
    /// The past rate of good requests. Bad requests are ignored.
    Steady,
}

/// Watches one kind of bad request of one rule, target or node.
#[derive(Clone, Debug)]
pub(crate) struct Detector {
    norm: Norm,
    usual: RequestTally,
    /// By how many good requests the recent traffic falls short of half the usual rate.
    deficit: f64,
    /// The traffic since the deficit began.
    in_deficit: RequestTally,
    /// The second in which the deficit of good requests became too large to be chance.
    loss_found: Option<u64>,
    /// Whether an incident from before a restart may still be going on.
    is_resumed: bool,
    first: u64,
    baseline_until: u64,
    run: Option<Box<CusumRun>>,
    /// The harm of the incidents just before the current one. It is kept so that repeated crashes
    /// of a server add up.
    earlier: Option<Box<Harm>>,
    /// The last second with requests. Its requests are judged together once it has ended, because a
    /// single node's report is not representative.
    second: u64,
    pending: RequestTally,
}

#[derive(Clone, Copy, Debug, Default)]
struct CusumRun {
    since: u64,
    score: f64,
    /// Whether the score has reached `ALARM_SCORE`.
    is_alarming: bool,
    /// The first second in which the verdict was not `Harmless`.
    found: Option<u64>,
    verdict: RunVerdict,
    all: RequestTally,
    recent: RequestTally,
    /// The traffic since the last second with a good request.
    since_last_success: RequestTally,
    /// The number of seconds with a bad request.
    active: u32,
    last_bad: u64,
    /// The longest time between two bad requests, in seconds.
    longest_gap: u64,
    /// The number of good requests since `last_bad`.
    clean: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RunVerdict {
    #[default]
    Harmless,
    Suspected,
    Certain,
}

#[derive(Clone, Copy, Debug, Default)]
struct RequestTally {
    seconds: f64,
    good: f64,
    bad: f64,
    /// The sums of the squared per-second counts, as `[good, bad]`.
    squares: [f64; 2],
}

impl Default for Detector {
    fn default() -> Detector {
        Detector::new(Norm::Usual)
    }
}

impl Detector {
    pub(crate) fn new(norm: Norm) -> Detector {
        let none = RequestTally::default();
        Detector {
            norm,
            usual: none,
            deficit: 0.0,
            in_deficit: none,
            loss_found: None,
            is_resumed: false,
            first: 0,
            baseline_until: 0,
            run: None,
            earlier: None,
            second: 0,
            pending: none,
        }
    }

    /// Counts requests that were reported in this second.
    pub(crate) fn count(&mut self, second: u64, requests: u64, bad: u64) {
        if requests.max(bad) == 0 {
            return;
        }

        if let Norm::Steady = self.norm {
            self.judge_loss_until(second);
        } else if self.pending.seconds == 0.0 {
            self.first = second;
            self.second = second;
            self.pending.seconds = 1.0;
        } else if second > self.second {
            self.judge_pending();
            self.pending =
                RequestTally { seconds: (second - self.second) as f64, ..RequestTally::default() };
            self.second = second;
        }

        self.pending.good += requests.saturating_sub(bad) as f64;
        self.pending.bad += bad as f64;
    }

    /// Returns the incident that is ongoing at `second`, if any.
    pub(crate) fn incident(&self, second: u64) -> Option<Incident> {
        if let Norm::Steady = self.norm {
            return self.clone().loss(second);
        }
        if self.run.is_none() && self.pending.bad == 0.0 {
            return None;
        }

        // Judge the last second on a copy, if that second has ended.
        let mut judged = self.clone();
        if second > self.second {
            judged.judge_pending();
        }

        // Report a harmful run, unless its bad requests have stopped for long enough.
        let run = judged.run.filter(|it| it.verdict != RunVerdict::Harmless)?;
        let usual = judged.usual;
        let silence = (MIN_SILENCE + 2 * run.longest_gap).min(MAX_SILENCE);

        (second <= run.last_bad + silence).then(|| Incident {
            since: run.since,
            last: run.last_bad,
            found: run.found.unwrap_or(run.last_bad),
            is_certain: run.verdict == RunVerdict::Certain,
            share: run.recent.share(),
            share_before: usual.share(),
            lost: 1.0 - run.recent.good_rate() / usual.good_rate(),
            rate: run.recent.bad / run.recent.seconds,
            is_resumed: judged.is_resumed,
            is_additional: usual.good > 0.0
                && run.all.bad / (run.last_bad + 1 - run.since) as f64
                    > usual.good_rate() * RETRY_FACTOR,
            harm: run.harm(judged.earlier.as_deref()),
        })
    }

    /// Exports the baseline for `resume`. Returns `None` unless an incident is ongoing or has been
    /// resumed.
    pub(crate) fn usual_before_incident(&self, second: u64) -> Option<[f64; 5]> {
        let RequestTally { seconds, good, bad, squares } = self.usual;
        (self.is_resumed || self.incident(second).is_some())
            .then_some([seconds, good, bad, squares[0], squares[1]])
    }

    /// Restores the baseline that an earlier process saved during an incident.
    pub(crate) fn resume(&mut self, [seconds, good, bad, squares @ ..]: [f64; 5]) {
        self.usual = RequestTally { seconds, good, bad, squares };
        self.is_resumed = true;
    }

    /// The share of bad requests in the recent traffic, whether or not there is an incident.
    pub(crate) fn share(&self) -> f64 {
        self.run.as_ref().map_or(self.pending, |run| run.recent.plus(self.pending)).share()
    }

    /// The last second with requests.
    pub(crate) fn last_second(&self) -> u64 {
        self.second
    }

    fn judge_pending(&mut self) {
        let mut sample = RequestTally {
            squares: [self.pending.good.powi(2), self.pending.bad.powi(2)],
            ..self.pending
        };

        // End a run whose last bad request was long ago.
        if self.run.as_ref().is_some_and(|run| self.second > run.last_bad + 2 * MAX_SILENCE) {
            self.end_run();
        }

        // Outside a run, learn from a good second, or prepare the baseline for a new run.
        if self.run.is_none() {
            if sample.bad == 0.0 {
                return self.learn(sample);
            }

            // If traffic had already dropped, restart the baseline from the lower level, so that
            // this run is not blamed for the drop. Hangs are exempt, because they are noticed only
            // after the drop that they cause.
            let (due, limit) = self.usual.deficit_terms();
            if matches!(self.norm, Norm::Usual) && self.deficit + due * sample.seconds > limit {
                let pause = RequestTally { seconds: sample.seconds, ..RequestTally::default() };
                self.usual = std::mem::take(&mut self.in_deficit).plus(pause);
                self.deficit = 0.0;
            }

            // Attribute most of a long pause to the baseline, because it was a lack of clients.
            // Only a short pause may be the beginning of a hang.
            let idle = (sample.seconds - MAX_SILENCE as f64).max(0.0);
            self.usual.seconds += idle;
            sample.seconds -= idle;
        }

        // Add the second to the run, and judge the run again.
        let first = CusumRun { since: self.second, last_bad: self.second, ..CusumRun::default() };
        let mut run = self.run.take().unwrap_or_else(|| Box::new(first));
        run.add(sample, self.weigh(&sample), self.second);
        run.verdict = self.verdict(&run);
        run.found = run.found.or((run.verdict != RunVerdict::Harmless).then_some(self.second));

        let is_over = run.has_recovered() || self.has_become_usual(&run);
        self.run = Some(run);
        if is_over {
            self.end_run();
        }
    }

    /// Returns the change of the score: the log-likelihood ratio of `sample` under a raised share
    /// of bad requests versus a normal share.
    fn weigh(&self, sample: &RequestTally) -> f64 {
        let (fine, high) = match self.norm {
            Norm::Rare => (RARE_SHARE, RARE_SHARE + SHARE_RISE),
            Norm::Usual | Norm::Baseline { .. } | Norm::Steady => {
                let fine = (self.usual.share() + SHARE_MARGIN).min(1.0 - SHARE_RISE - SHARE_MARGIN);
                (fine, fine + SHARE_RISE)
            }
        };
        sample.bad * (high / fine).ln() + sample.good * ((1.0 - high) / (1.0 - fine)).ln()
    }

    fn verdict(&self, run: &CusumRun) -> RunVerdict {
        if let Norm::Rare = self.norm {
            // Two bad requests are enough if there have hardly been any others.
            let is_high = run.all.bad >= 2.0
                && self.usual.plus(run.all).share() >= 2.0 * (RARE_SHARE + SHARE_RISE);
            return if run.is_alarming || is_high {
                RunVerdict::Certain
            } else {
                RunVerdict::Harmless
            };
        }

        // Keep the verdict if it is final, or if there is too little data.
        let is_lasting = run.is_alarming && run.active >= MIN_ACTIVE_SECONDS;
        let has_baseline = self.usual.good >= MIN_BASELINE;
        if run.verdict == RunVerdict::Certain || !is_lasting || !has_baseline {
            return run.verdict;
        }

        // Judge the time since the last good request on its own, because the run may have begun
        // with a scanner or a smaller fault.
        let is_baseline = run.since < self.baseline_until;
        // Where bad requests are normal, require a sudden change. Responses to long polls become
        // rarer gradually, whereas a hang is sudden.
        let is_sudden = run.since_last_success.bad >= run.all.bad * NEARLY_ALL;
        let was_serving = !is_baseline || is_sudden && self.usual.share() < LONG_POLL_SHARE;
        if was_serving
            && run.since_last_success.bad >= RECENT_BAD
            && compare(&self.usual, &run.since_last_success) == RunVerdict::Certain
        {
            return RunVerdict::Certain;
        }

        // Compare the whole run with the baseline.
        match (compare(&self.usual, &run.all), self.norm) {
            _ if is_baseline || !self.is_comparable(run) => run.verdict,
            _ if self.has_replaced_good_requests(run) => RunVerdict::Certain,
            (RunVerdict::Suspected, Norm::Baseline { delay, .. })
                if run.since < self.first + delay =>
            {
                RunVerdict::Harmless
            }
            (verdict, _) => verdict,
        }
    }

    /// Whether bad requests have completely replaced the good ones for a minute.
    ///
    /// This detects faults of a quiet rule, which has too few good requests for their absence alone
    /// to be significant.
    fn has_replaced_good_requests(&self, run: &CusumRun) -> bool {
        let missing = self.usual.good_rate() * run.all.seconds / self.usual.good_burst();

        // Require more missing requests if the bad ones arrive much faster, as in a redirect loop.
        let has_their_pace = run.all.bad / run.all.seconds <= self.usual.good_rate() * RETRY_FACTOR;
        run.all.good == 0.0
            && (self.second - run.since) as f64 >= BASELINE_SECONDS
            && run.all.bad >= MIN_BASELINE
            && missing >= if has_their_pace { CERTAIN_DEVIATIONS } else { MAX_SCORE }
            && has_risen(&self.usual, &run.all)
    }

    /// Whether the run is short enough to be compared with the baseline. Traffic drifts, so the
    /// baseline is only valid for the beginning of a run.
    fn is_comparable(&self, run: &CusumRun) -> bool {
        (self.second - run.since) as f64 <= self.usual.seconds.max(BASELINE_SECONDS)
    }

    fn has_become_usual(&self, run: &CusumRun) -> bool {
        match (self.norm, run.verdict) {
            (Norm::Rare, _) => false,
            // Wait for a possible scan to end. Adding its requests to the baseline would make the
            // test insensitive for minutes afterwards.
            (Norm::Usual, RunVerdict::Harmless) if self.usual.good >= MIN_BASELINE => {
                self.second > run.since + MAX_SCAN_SECONDS
            }
            (_, RunVerdict::Harmless) => self.usual.good < MIN_BASELINE || !self.is_comparable(run),
            _ => self.second > run.since + MAX_RISE_SECONDS && run.recent.share() < NEARLY_ALL,
        }
    }

    /// Ends the run, and adds it to the baseline if it was ordinary traffic. A burst that has ended
    /// by itself is not learned, unless it may be the normal behaviour of these clients.
    fn end_run(&mut self) {
        let Some(run) = self.run.take() else { return };
        if run.verdict != RunVerdict::Harmless {
            self.earlier = Some(Box::new(run.harm(self.earlier.as_deref())));
        }

        let can_become_baseline = matches!(self.norm, Norm::Baseline { .. });
        let is_ordinary =
            run.verdict == RunVerdict::Harmless && (!run.is_alarming || can_become_baseline);
        if is_ordinary || self.has_become_usual(&run) && !run.has_recovered() {
            self.learn(run.all);
        }
    }

    /// Updates the deficit with `more`. If no deficit remains, returns the traffic since the
    /// deficit began.
    fn add_to_deficit(&mut self, more: RequestTally) -> Option<RequestTally> {
        self.deficit =
            (self.deficit + self.usual.deficit_terms().0 * more.seconds - more.good).max(0.0);
        self.in_deficit = self.in_deficit.plus(more);
        (self.deficit == 0.0).then(|| std::mem::take(&mut self.in_deficit))
    }

    fn learn(&mut self, more: RequestTally) {
        self.is_resumed = false;
        self.add_to_deficit(more);

        let all = self.usual.plus(more);
        self.usual = all.as_baseline();

        if matches!(self.norm, Norm::Baseline { share, .. } if all.share() >= share && all.bad >= MIN_BASELINE)
        {
            self.baseline_until = self.second + BASELINE_RETENTION_SECONDS;
        }
    }
}

/// Returns by how many standard deviations the rate in `during` exceeds `factor` times the rate in
/// `before`.
fn deviation(
    before: &RequestTally,
    during: &RequestTally,
    count: fn(&RequestTally) -> f64,
    factor: f64,
) -> f64 {
    let part = factor * during.seconds / (factor * during.seconds + before.seconds);
    let both = count(before) + count(during);
    (count(during) - both * part) / (both * part * (1.0 - part)).sqrt()
}

/// Whether there are more bad requests than chance explains.
fn has_risen(before: &RequestTally, during: &RequestTally) -> bool {
    deviation(before, during, |it| it.bad, 1.0) / during.bad_burst().sqrt()
        >= SIGNIFICANT_DEVIATIONS
}

/// Judges whether good requests have turned into bad ones.
fn compare(before: &RequestTally, during: &RequestTally) -> RunVerdict {
    let usual = before.good_rate();
    let bad_rate = during.bad / during.seconds;
    let good =
        |factor| deviation(before, during, |it| it.good, factor) / before.good_burst().sqrt();
    let drift = (DRIFT_PER_SECOND * (before.seconds + during.seconds / 2.0)).min(0.5);

    // `lost` and `added` are fractions of the usual rate of good requests.
    let lost = 1.0 - during.good_rate() / usual;
    let added = ((bad_rate - before.bad / before.seconds) / usual).min(NEARLY_ALL);

    if !has_risen(before, during) {
        RunVerdict::Harmless
    } else if good(1.0 - drift) <= -CERTAIN_DEVIATIONS && lost * RETRY_FACTOR >= added {
        RunVerdict::Certain
    } else if during.seconds.min(before.seconds) >= SUSPICION_SECONDS
        && during.bad / during.bad_burst() >= SUSPICION_BURSTS
        && bad_rate <= usual * 2.0
        // Require only that the good requests may have dropped accordingly. The drop can look
        // smaller, because the baseline already lacks the requests that hung before the first
        // client gave up.
        && good((1.0 - added * NEARLY_ALL) * (1.0 + drift)) < SIGNIFICANT_DEVIATIONS
    {
        RunVerdict::Suspected
    } else {
        RunVerdict::Harmless
    }
}

impl CusumRun {
    fn add(&mut self, sample: RequestTally, weight: f64, second: u64) {
        self.score = (self.score + weight).min(MAX_SCORE);
        self.is_alarming |= self.score >= ALARM_SCORE;

        self.all = self.all.plus(sample);
        self.since_last_success = if sample.good > 0.0 {
            RequestTally::default()
        } else {
            self.since_last_success.plus(sample)
        };
        self.recent =
            self.recent.times(if self.recent.bad < RECENT_BAD { 1.0 } else { 0.5 }).plus(sample);
        if self.since_last_success.bad >= RECENT_BAD / 2.0 {
            self.recent.good = 0.0;
        }

        self.clean += sample.good;
        if sample.bad > 0.0 {
            self.longest_gap = self.longest_gap.max(second - self.last_bad);
            self.active += 1;
            self.last_bad = second;
            self.clean = 0.0;
        }
    }

    fn harm(&self, earlier: Option<&Harm>) -> Harm {
        let earlier = earlier
            .filter(|it| second(it.last) + MAX_SILENCE >= self.since)
            .copied()
            .unwrap_or_default();

        Harm {
            requests: earlier.requests + self.all.bad,
            active_seconds: earlier.active_seconds + self.active,
            duration: earlier.duration + Duration::from_secs(self.last_bad - self.since),
            last: moment(self.last_bad),
            is_of_strays: false,
        }
    }

    /// Whether enough good requests have arrived to end the run. The higher the share of bad
    /// requests was, the fewer are needed.
    fn has_recovered(&self) -> bool {
        let share = self.all.bad / (self.all.good + self.all.bad + RECENT_BAD);
        self.score <= 0.0 || self.clean * -(1.0 - share).ln() >= MAX_SCORE
    }
}

impl RequestTally {
    fn share(&self) -> f64 {
        if self.bad > 0.0 { self.bad / (self.good + self.bad) } else { 0.0 }
    }

    fn good_rate(&self) -> f64 {
        self.good / self.seconds
    }

    /// The burstiness of the good requests: how many times their variance exceeds that of
    /// independent requests.
    fn good_burst(&self) -> f64 {
        (self.squares[0] / self.good - self.good_rate()).max(1.0)
    }

    fn bad_burst(&self) -> f64 {
        (self.squares[1] / self.bad - self.bad / self.seconds).max(1.0)
    }

    /// Returns the good requests per second that this baseline expects, which is half its rate, and
    /// the smallest deficit that chance does not explain.
    fn deficit_terms(&self) -> (f64, f64) {
        let has_baseline = self.seconds >= MIN_SILENCE as f64;
        let due = if has_baseline { self.good_rate() * EXPECTED_TRAFFIC_SHARE } else { 0.0 };
        (due, MAX_SCORE * self.good_burst() + due * MIN_SILENCE as f64)
    }

    /// Scales the tally down to the size that a baseline needs, so that old traffic loses weight.
    fn as_baseline(self) -> RequestTally {
        let needed =
            (BASELINE_SECONDS / self.seconds).max(BASELINE_REQUESTS / (self.good + self.bad));
        self.times(needed.min(MAX_BASELINE_SECONDS / self.seconds).min(1.0))
    }

    fn plus(self, more: RequestTally) -> RequestTally {
        let RequestTally { seconds, good, bad, squares } = self;
        RequestTally {
            seconds: seconds + more.seconds,
            good: good + more.good,
            bad: bad + more.bad,
            squares: [0, 1].map(|at| squares[at] + more.squares[at]),
        }
    }

    fn times(self, factor: f64) -> RequestTally {
        let [seconds, good, bad] = [self.seconds, self.good, self.bad].map(|it| it * factor);
        RequestTally { seconds, good, bad, squares: self.squares.map(|it| it * factor) }
    }
}

/// Converts a moment to whole seconds since `Moment::START`.
pub(crate) fn second(moment: Moment) -> u64 {
    moment.since(Moment::START).as_secs()
}

/// Returns the moment at which `second` begins.
pub(crate) fn moment(second: u64) -> Moment {
    Moment::START + Duration::from_secs(second)
}

pub(crate) const NEARLY_ALL: f64 = 0.9;
/// A latency is slow above this multiple of the usual latency, plus a margin.
pub(crate) const SLOW_FACTOR: f64 = 2.5;
/// The share of the usual good requests below which traffic is considered missing. It allows for
/// the normal variation of traffic.
const EXPECTED_TRAFFIC_SHARE: f64 = 0.5;
/// The CUSUM score at which bad requests can become an incident. Four failures in a row reach it.
const ALARM_SCORE: f64 = 6.4;
/// The cap on the score. At this score, about 150 good requests end an incident.
pub(crate) const MAX_SCORE: f64 = 12.0;
/// By how much the share of bad requests may exceed the baseline and still be normal.
const SHARE_MARGIN: f64 = 0.01;
/// The rise above the normal share that the test looks for.
const SHARE_RISE: f64 = 0.08;
/// The normal share of bad requests for `Norm::Rare`. The score grows once the share exceeds 5 %,
/// roughly midway between this value and `RARE_SHARE + SHARE_RISE`.
const RARE_SHARE: f64 = 0.02;
/// The number of standard deviations at which a change is significant.
pub(crate) const SIGNIFICANT_DEVIATIONS: f64 = 3.0;
const CERTAIN_DEVIATIONS: f64 = 4.0;
/// The fraction by which traffic may change per second without a fault.
const DRIFT_PER_SECOND: f64 = 0.0007;
/// How many bad requests each lost good request may cause, because clients retry.
const RETRY_FACTOR: f64 = 3.0;
/// A baseline covers at least this time and `BASELINE_REQUESTS` requests, but no more than
/// `MAX_BASELINE_SECONDS`.
const BASELINE_SECONDS: f64 = 60.0;
pub(crate) const BASELINE_REQUESTS: f64 = 600.0;
const MAX_BASELINE_SECONDS: f64 = 900.0;
/// The minimum number of requests for a usable baseline.
pub(crate) const MIN_BASELINE: f64 = 5.0;
/// The number of recent bad requests from which the current share is computed.
pub(crate) const RECENT_BAD: f64 = 20.0;
/// A rise needs bad requests in this many seconds, so that closing one browser tab is not an
/// incident.
pub(crate) const MIN_ACTIVE_SECONDS: u32 = 3;
/// How long bad requests that may be just additional traffic must last before a fault is suspected.
const SUSPICION_SECONDS: f64 = 20.0;
/// How many independent bursts of bad requests are needed to suspect a fault, if they may be just
/// additional traffic.
const SUSPICION_BURSTS: f64 = 10.0;
/// The longest expected scan. Additional bad requests that last longer become part of the baseline.
const MAX_SCAN_SECONDS: u64 = 300;
/// After this time a rise is probably intended, unless nearly all requests are bad.
const MAX_RISE_SECONDS: u64 = 3_600;
/// Above this share of bad requests in the baseline, the traffic is treated as long polls. Even the
/// loss of all responses may then only mean that there are no events.
const LONG_POLL_SHARE: f64 = 0.25;
/// How long a detector remembers that its baseline has reached the `share` of `Norm::Baseline`.
const BASELINE_RETENTION_SECONDS: u64 = 900;
/// The minimum number of seconds without a bad request that ends an incident. The time is longer if
/// bad requests were rare.
pub(crate) const MIN_SILENCE: u64 = 10;
pub(crate) const MAX_SILENCE: u64 = 75;

#[cfg(test)]
#[path = "../tests/detector.rs"]
mod tests;
