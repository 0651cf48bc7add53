//! Compares each path or gRPC method of a rule with its own past, at one node.

use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::fault_locations::{Dimension, FaultLocation, RequestSample};
use tradewind_model::reports::outcome_counts::Symptom;

use super::contrast::{INTENDED_SECONDS, MANY_CLIENTS, MIN_BAD};
use super::slow_paths::{Latency, Slowdown, slowdowns};
use crate::detector::harm::MISSED_GAPS;

/// The maximum number of tracked paths. A new path then evicts the path with the fewest good
/// requests.
const MAX_PATHS: usize = 64;
/// The number of good requests needed to show that a path used to work.
const MIN_GOOD: u32 = 3;
/// A path used to work only if it had at least this many good requests for each bad request.
const GOOD_RATIO: u32 = 5;
/// A path with at most this many known callers, such as a payment webhook, can be reported as
/// broken from the requests of just one of them.
pub(super) const FEW_CALLERS: u32 = 4;
/// A path is no longer reported as broken after a pause in its requests of this time plus
/// `MISSED_GAPS` average gaps.
const MIN_PAUSE_SECONDS: u64 = 20;

/// The paths that have had good requests.
#[derive(Clone, Debug, Default)]
pub(super) struct PathHistories {
    paths: Vec<(String, Past)>,
    /// The slow requests of all paths whose latency is usually steady.
    slowdown: Slowdown,
    /// The second of the rule's first good request.
    first_served: Option<u64>,
}

#[derive(Clone, Debug, Default)]
struct Past {
    /// The second of the first good request.
    first: u64,
    good: u32,
    /// The bad requests before the last good one.
    bad: u32,
    /// Whether the path has ever had mostly good requests. It stays set during an incident.
    has_worked: bool,
    callers: ClientSet,
    latency: Latency,
    streak: Option<Box<Streak>>,
}

/// The bad requests since the last good one.
#[derive(Clone, Debug)]
struct Streak {
    symptom: Symptom,
    count: u32,
    since: u64,
    last: u64,
    clients: ClientSet,
}

impl PathHistories {
    pub(super) fn count(&mut self, sample: &RequestSample, second: u64) {
        let known = self.paths.iter().position(|(path, _)| *path == sample.path);
        let client = ClientSet::of(sample.client);

        match (sample.symptom, known) {
            (None, _) => {
                let index = known.unwrap_or_else(|| self.insert(&sample.path, second));
                let past = &mut self.paths[index].1;
                past.count_good(client);
                self.first_served.get_or_insert(second);

                let is_slow = sample.latency.and_then(|it| past.latency.count(it, client, second));
                if let Some(is_slow) = is_slow {
                    self.slowdown.count(is_slow, client, second);
                }
                if is_slow == Some(false) {
                    self.paths.iter_mut().for_each(|(_, past)| past.latency.note_timely(client));
                }
            }
            (
                Some(
                    symptom @ (Symptom::Failed
                    | Symptom::Rejected
                    | Symptom::Redirected
                    | Symptom::Empty),
                ),
                Some(index),
            ) => self.paths[index].1.count_bad(symptom, client, second),
            _ => {}
        }
    }

    /// Whether the rule served requests in the given second or earlier.
    pub(super) fn has_served_by(&self, second: u64) -> bool {
        self.first_served.is_some_and(|first| first <= second)
    }

    /// Returns the clients that a path has served, or `None` if the path has never worked.
    pub(super) fn callers(&self, path: &str) -> Option<ClientSet> {
        let (_, past) = self.paths.iter().find(|(known, _)| known == path)?;
        (past.has_worked || past.good > past.bad).then_some(past.callers)
    }

    /// Returns the first broken path for each symptom.
    pub(super) fn broken(&self, second: u64) -> Vec<FaultLocation> {
        let latencies = self.paths.iter().map(|(path, past)| (path.as_str(), &past.latency));
        let mut locations = slowdowns(latencies, &self.slowdown, second);
        for (path, past) in &self.paths {
            let Some(streak) = past.streak.as_ref().filter(|it| past.is_broken(it, second)) else {
                continue;
            };

            if locations.iter().all(|it| it.symptom != streak.symptom) {
                locations.push(FaultLocation {
                    symptom: streak.symptom,
                    dimension: Dimension::BrokenPath,
                    value: path.clone(),
                    is_mostly_bad: true,
                });
            }
        }

        locations
    }

    fn insert(&mut self, path: &str, second: u64) -> usize {
        if self.paths.len() == MAX_PATHS
            && let Some(rarest) = (0..MAX_PATHS).min_by_key(|index| self.paths[*index].1.good)
        {
            self.paths.remove(rarest);
        }

        self.paths.push((path.to_owned(), Past { first: second, ..Past::default() }));
        self.paths.len() - 1
    }
}

impl Past {
    fn count_good(&mut self, client: ClientSet) {
        self.good = self.good.saturating_add(1);

        // End the streak. Cap its count, so that one outage does not prevent detecting the next.
        let ended = self.streak.take().map_or(0, |streak| streak.count.min(MIN_BAD));
        self.bad = self.bad.saturating_add(ended);
        self.callers.merge(client);
        self.has_worked |= self.is_reliable();
    }

    fn is_reliable(&self) -> bool {
        self.good >= MIN_GOOD && self.bad <= self.good / GOOD_RATIO
    }

    fn count_bad(&mut self, symptom: Symptom, client: ClientSet, second: u64) {
        // Start anew if a short streak had another symptom.
        self.streak.take_if(|streak| streak.symptom != symptom && streak.count < MIN_BAD);
        let streak = self.streak.get_or_insert_with(|| {
            Box::new(Streak { symptom, count: 0, since: second, last: second, clients: client })
        });

        streak.count = streak.count.saturating_add(1);
        streak.last = second;
        streak.clients.merge(client);
    }

    fn is_broken(&self, streak: &Streak, second: u64) -> bool {
        let duration = streak.last - streak.since;
        let goes_on = second
            <= streak.last
                + MIN_PAUSE_SECONDS
                + u64::from(MISSED_GAPS) * duration / u64::from(streak.count);
        let are_its_callers = streak.clients.at_least() >= MANY_CLIENTS
            || self.callers.at_least() <= FEW_CALLERS && streak.clients.0 & !self.callers.0 == 0;

        // Unless the requests failed, require that several good ones were due during the streak.
        // This rules out a scanner, whose rejections come within a very short time.
        let missed = u64::from(self.good) * duration / (streak.since + 1 - self.first);
        let is_loss = streak.symptom == Symptom::Failed
            || missed >= MIN_BAD.into() && duration < INTENDED_SECONDS;

        self.is_reliable() && streak.count >= MIN_BAD && goes_on && are_its_callers && is_loss
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a path is broken after a good request of each caller, and ten failures of this client.
    fn is_broken(callers: &[u8], client: u8, pause: u64) -> bool {
        let sample = |client: u8| RequestSample::new("POST", "/hook", [client, 1, 1, 1].into());
        let mut paths = PathHistories::default();
        callers.iter().for_each(|caller| paths.count(&sample(*caller), 0));
        for second in 1..=10 {
            paths
                .count(&RequestSample { symptom: Some(Symptom::Failed), ..sample(client) }, second);
        }
        !paths.broken(10 + pause).is_empty()
    }

    #[test]
    fn path_is_broken_while_it_fails_for_regular_clients() {
        assert!(is_broken(&[1; 5], 1, 0));
        assert!(!is_broken(&[1; 5], 1, 60), "the failures have ended");
        assert!(!is_broken(&[], 1, 0), "it has never worked");
        assert!(!is_broken(&[1; 5], 2, 0), "a stranger fails");
        assert!(!is_broken(&Vec::from_iter(1..40), 1, 0), "one of many fails");
    }
}
