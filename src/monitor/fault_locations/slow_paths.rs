//! Finds paths on which many clients wait seconds longer than they used to, at one node.
//!
//! A request is slow compared with its own path. The slow requests are then counted for each path,
//! and for the whole rule, because a fault may be spread over many quiet paths.

use std::time::Duration;

use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::fault_locations::{Dimension, FaultLocation};
use tradewind_model::reports::outcome_counts::Symptom;

use super::contrast::{
    FAILING_SHARE, INTENDED_SECONDS, LocationCounts, MANY_CLIENTS, MIN_BAD, MIN_PART, MIN_RATIO,
};
use crate::detector::{BASELINE_REQUESTS, MAX_SILENCE, RECENT_BAD, SLOW_FACTOR};

/// A request is slow if it takes this much longer than `SLOW_FACTOR` times the path's usual latency.
const MARGIN_SECONDS: f64 = 2.0;
/// How long slow responses must keep arriving. A cold start or a warm-up is over sooner.
const SUSTAINED_SECONDS: u64 = 30;

/// The usual latency of one path, and its slow requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Latency {
    /// The mean latency of the timely requests.
    usual_seconds: f64,
    /// The number of requests behind `usual_seconds`.
    weight: f64,
    /// The second of the last timely request.
    last_timely: u64,
    slowdown: Slowdown,
}

/// Compares the current share of slow requests with the earlier share.
#[derive(Clone, Debug, Default)]
pub(super) struct Slowdown {
    past: LocationCounts,
    run: Option<Box<SlowRun>>,
}

/// The requests since a slow one, for as long as slow requests stay frequent.
#[derive(Clone, Debug, Default)]
struct SlowRun {
    counts: LocationCounts,
    /// The number of timely requests since the last slow one.
    timely_in_a_row: f64,
    /// The senders of the slow requests, and those of the timely ones.
    clients: ClientSet,
    timely_clients: ClientSet,
    since: u64,
    last: u64,
}

impl Latency {
    /// Counts a good request, and returns whether it was slow. Returns `None` if the path is new or
    /// its latency has always varied widely.
    pub(super) fn count(
        &mut self,
        latency: Duration,
        client: ClientSet,
        second: u64,
    ) -> Option<bool> {
        if self.slowdown.run.as_ref().is_some_and(|run| second > run.since + INTENDED_SECONDS) {
            *self = Latency::default();
        }

        let seconds = latency.as_secs_f64();
        let is_slow =
            self.weight > 0.0 && seconds > self.usual_seconds * SLOW_FACTOR + MARGIN_SECONDS;
        if !is_slow {
            self.weight = (self.weight + 1.0).min(BASELINE_REQUESTS);
            self.usual_seconds += (seconds - self.usual_seconds) / self.weight;
            self.last_timely = second;
        }

        self.slowdown.count(is_slow, client, second);
        self.slowdown.is_usually_steady().then_some(is_slow)
    }

    /// Notes a client that was served in time on any path of the rule.
    pub(super) fn note_timely(&mut self, client: ClientSet) {
        if let Some(run) = &mut self.slowdown.run {
            run.timely_clients.merge(client);
        }
    }
}

impl Slowdown {
    pub(super) fn count(&mut self, is_slow: bool, client: ClientSet, second: u64) {
        // After a long pause, a slow request is probably another cold start.
        if self.run.as_ref().is_some_and(|run| second > run.last + MAX_SILENCE) {
            self.end_run();
        }

        let one = LocationCounts { requests: 1.0, bad: f64::from(is_slow) };
        if self.run.is_none() && !is_slow {
            return self.learn(one);
        }

        let run = self
            .run
            .get_or_insert_with(|| Box::new(SlowRun { since: second, ..SlowRun::default() }));
        run.counts = run.counts.plus(one);
        run.timely_in_a_row += 1.0;
        if is_slow {
            run.clients.merge(client);
            run.last = second;
            run.timely_in_a_row = 0.0;
        } else {
            run.timely_clients.merge(client);
        }

        // End the run if slow requests are rare, have stopped, or turn out to be normal.
        let SlowRun { counts, timely_in_a_row, .. } = **run;
        if counts.share() < FAILING_SHARE / 2.0
            || counts.has_recovered(timely_in_a_row)
            || counts.bad >= RECENT_BAD && !self.has_risen(counts)
        {
            self.end_run();
        }
    }

    /// Ends the run. An incident is not learned, so that the next one is noticed too.
    fn end_run(&mut self) {
        if let Some(run) = self.run.take().filter(|run| !self.has_risen(run.counts)) {
            self.learn(run.counts);
        }
    }

    fn learn(&mut self, more: LocationCounts) {
        let all = self.past.plus(more);
        self.past = all.times((BASELINE_REQUESTS / all.requests).min(1.0));
    }

    fn is_usually_steady(&self) -> bool {
        self.past.requests >= f64::from(MIN_BAD) && self.past.share() * MIN_RATIO <= FAILING_SHARE
    }

    fn has_risen(&self, counts: LocationCounts) -> bool {
        self.is_usually_steady() && counts.stands_out(self.past, counts.bad)
    }

    /// Returns the current run if many clients have been waiting for a while.
    fn sustained(&self, second: u64) -> Option<&SlowRun> {
        self.run.as_deref().filter(|run| {
            run.last >= run.since + SUSTAINED_SECONDS
                && second <= run.last + MAX_SILENCE
                && run.counts.bad >= f64::from(MIN_BAD)
                && run.counts.share() >= FAILING_SHARE
                && run.has_many_clients()
                && self.has_risen(run.counts)
        })
    }
}

impl SlowRun {
    /// A few addresses stand for many clients if the rule has no others, as behind a load balancer.
    fn has_many_clients(&self) -> bool {
        self.clients.at_least() >= MANY_CLIENTS || self.timely_clients.0 & !self.clients.0 == 0
    }
}

/// Reports sustained slowness of one of the `paths`, or of the `whole` rule.
pub(super) fn slowdowns<'a>(
    paths: impl Iterator<Item = (&'a str, &'a Latency)> + Clone,
    whole: &Slowdown,
    second: u64,
) -> Vec<FaultLocation> {
    let sustained =
        paths.clone().filter_map(|(path, it)| Some((path, it.slowdown.sustained(second)?)));
    let worst = sustained.max_by(|one, other| one.1.counts.bad.total_cmp(&other.1.counts.bad));
    if worst.is_none() && whole.sustained(second).is_none() {
        return Vec::new();
    }

    // Name the path as the place only if it has most slow requests, and another path is fine.
    let runs = paths.clone().filter_map(|(_, it)| it.slowdown.run.as_ref());
    let all_slow: f64 = runs.map(|run| run.counts.bad).sum();
    let place = worst.filter(|(_, run)| {
        let is_fine =
            |(_, it): (&str, &Latency)| it.slowdown.run.is_none() && it.last_timely > run.since;
        run.counts.bad >= all_slow * MIN_PART && paths.clone().any(is_fine)
    });

    let found = [
        (Dimension::BrokenPath, Some(worst.map_or("*", |(path, _)| path))),
        (Dimension::Status, Some("0")),
        (Dimension::Path, place.map(|(path, _)| path)),
    ];
    let location = |(dimension, value): (Dimension, Option<&str>)| {
        let value = value?.to_owned();
        Some(FaultLocation { symptom: Symptom::Slow, dimension, value, is_mostly_bad: false })
    };
    found.into_iter().filter_map(location).collect()
}
