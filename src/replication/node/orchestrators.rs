//! Ranks the orchestrators that a node knows, to choose the one to follow.
//!
//! The node measures the connect time of all orchestrators at once. Among those that answer, it
//! prefers the fewest failed streams, and then the shortest time. Failures are disregarded once an
//! orchestrator has answered steadily for a while.
//!
//! The stream itself belongs to `feed`. Invariant: the configured orchestrators come first in the
//! list, and no announcement removes them.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::backoff::Backoff;
use tradewind_model::moment::Moment;

use super::super::times::TIMES;

/// The smallest gain in connect time for which a node moves to another orchestrator.
const MIN_SWITCH_GAIN: Duration = Duration::from_millis(5);

pub(super) struct KnownOrchestrators {
    known: Vec<OrchestratorHealth>,
    /// The number of leading entries in `known` that come from the configuration.
    configured: usize,
}

/// The measurements and failures of one orchestrator.
struct OrchestratorHealth {
    url: Arc<str>,
    /// The smoothed connect time.
    distance: Option<Duration>,
    /// Whether a measurement is in flight.
    is_asked: bool,
    /// When the orchestrator last answered. Cleared by a failure.
    answered: Option<Moment>,
    /// Since when every measurement has succeeded and no stream has failed.
    steady_since: Option<Moment>,
    /// The number of failed streams. Reset once the orchestrator has answered every measurement for
    /// `TIMES.forgiven`.
    failures: u32,
}

/// Which orchestrator to open a stream to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OrchestratorChoice {
    /// Open a stream to this URL.
    Open(Arc<str>),
    /// A better orchestrator may still answer.
    Wait,
    /// No orchestrator answers.
    Nobody,
}

impl KnownOrchestrators {
    pub(super) fn new(configured: &[String]) -> KnownOrchestrators {
        let mut known: Vec<OrchestratorHealth> = Vec::new();
        for url in configured {
            if !known.iter().any(|entry| *entry.url == **url) {
                known.push(OrchestratorHealth::new(url));
            }
        }
        KnownOrchestrators { configured: known.len(), known }
    }

    /// Replaces the announced orchestrators with `urls`. Does nothing on a node that has no
    /// configured orchestrator.
    pub(super) fn learn(&mut self, urls: &[String]) {
        if self.configured == 0 {
            return;
        }

        let previous = self.known.split_off(self.configured);
        let mut previous: Vec<Option<OrchestratorHealth>> =
            previous.into_iter().map(Some).collect();
        for url in urls {
            if self.known.iter().any(|entry| *entry.url == **url) {
                continue;
            }

            let same = |entry: &&mut Option<OrchestratorHealth>| {
                entry.as_ref().is_some_and(|entry| *entry.url == **url)
            };
            let held = previous.iter_mut().find(same).and_then(Option::take);
            self.known.push(held.unwrap_or_else(|| OrchestratorHealth::new(url)));
        }
    }

    /// Returns the URL of each orchestrator, with its connect time if known.
    pub(super) fn list(&self) -> Vec<(Arc<str>, Option<Duration>)> {
        self.known.iter().map(|entry| (entry.url.clone(), entry.distance)).collect()
    }

    pub(super) fn is_configured(&self, url: &str) -> bool {
        self.known[..self.configured].iter().any(|entry| *entry.url == *url)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(super) fn are_several(&self) -> bool {
        self.known.len() > 1
    }

    pub(super) fn first(&self) -> Option<Arc<str>> {
        self.known.first().map(|entry| entry.url.clone())
    }

    /// Marks all orchestrators as being measured, and returns their URLs.
    pub(super) fn begin_measurement(&mut self) -> Vec<Arc<str>> {
        for entry in &mut self.known {
            entry.is_asked = true;
        }
        self.known.iter().map(|entry| entry.url.clone()).collect()
    }

    /// Records the result of a measurement: the connect time, or `None` for a failure.
    pub(super) fn answered(&mut self, url: &str, time: Option<Duration>, now: Moment) {
        let Some(entry) = self.known.iter_mut().find(|entry| *entry.url == *url) else { return };
        entry.is_asked = false;

        let Some(time) = time else {
            // Ignore the failure if the orchestrator has answered recently. The failure may belong
            // to an older measurement that ended late.
            if !entry.answers(now) {
                entry.answered = None;
                entry.steady_since = None;
            }
            return;
        };

        entry.answered = Some(now);
        entry.distance = Some(entry.distance.map_or(time, |held| (held + time) / 2));
        let since = *entry.steady_since.get_or_insert(now);
        if now.since(since) >= TIMES.forgiven {
            entry.failures = 0;
        }
    }

    /// Records that a stream to `url` broke or could not be opened.
    pub(super) fn failed(&mut self, url: &str) {
        if let Some(entry) = self.known.iter_mut().find(|entry| *entry.url == *url) {
            entry.failures = entry.failures.saturating_add(1);
            entry.answered = None;
            entry.steady_since = None;
        }
    }

    /// Chooses the orchestrator to follow.
    ///
    /// All measurements began at `asked`, so the first orchestrator to answer is the nearest. It is
    /// chosen at once, unless another with fewer recent failures may still answer.
    pub(super) fn choose(&self, asked: Moment, now: Moment) -> OrchestratorChoice {
        let is_late = now.since(asked) >= TIMES.answer;
        let answering = self.known.iter().filter(|entry| entry.answers(now));
        let best = answering.min_by_key(|entry| (entry.penalty(now), entry.distance));
        let rest = self.known.iter().filter(|entry| entry.is_asked && !entry.answers(now));

        match best {
            Some(best) if is_late => OrchestratorChoice::Open(best.url.clone()),
            Some(best) if rest.clone().all(|entry| entry.penalty(now) >= best.penalty(now)) => {
                OrchestratorChoice::Open(best.url.clone())
            }
            None if is_late || rest.clone().next().is_none() => OrchestratorChoice::Nobody,
            _ => OrchestratorChoice::Wait,
        }
    }

    /// Whether another orchestrator answers, and has at most as many recent failures as `url`.
    pub(super) fn has_alternative(&self, url: &str, now: Moment) -> bool {
        let Some(this) = self.known.iter().find(|entry| *entry.url == *url) else { return true };
        let others = self.known.iter().filter(|entry| *entry.url != *url);
        others
            .into_iter()
            .any(|entry| entry.answers(now) && entry.penalty(now) <= this.penalty(now))
    }

    /// Whether another orchestrator has fewer recent failures than `url`.
    pub(super) fn has_better(&self, url: &str, now: Moment) -> bool {
        let this = self.known.iter().find(|entry| *entry.url == *url);
        let failures = this.map_or(u32::MAX, |entry| entry.penalty(now));
        self.known.iter().any(|entry| *entry.url != *url && entry.penalty(now) < failures)
    }

    /// Returns an orchestrator that is clearly nearer than `followed` and has answered steadily.
    pub(super) fn nearer(&self, followed: &str, now: Moment) -> Option<Arc<str>> {
        let held = self.known.iter().find(|entry| *entry.url == *followed)?.distance?;
        let steady = self.known.iter().filter(|entry| entry.answers(now) && entry.is_steady(now));
        let nearest = steady.min_by_key(|entry| entry.distance)?;
        let is_clear = nearest.distance? * 3 / 2 + MIN_SWITCH_GAIN <= held;
        is_clear.then(|| nearest.url.clone())
    }
}

impl OrchestratorHealth {
    fn new(url: &str) -> OrchestratorHealth {
        OrchestratorHealth {
            url: Arc::from(url),
            distance: None,
            is_asked: false,
            answered: None,
            steady_since: None,
            failures: 0,
        }
    }

    fn answers(&self, now: Moment) -> bool {
        self.answered.is_some_and(|at| now.since(at) < TIMES.answer_counts)
    }

    /// Whether the orchestrator has answered without interruption for long enough. The required
    /// time doubles with each of the first five failures.
    fn is_steady(&self, now: Moment) -> bool {
        let required = Backoff::new(TIMES.steady, TIMES.steady * 32).pause(self.failures);
        self.steady_since.is_some_and(|since| now.since(since) >= required)
    }

    /// Returns the number of failed streams, or 0 once the orchestrator is steady again.
    fn penalty(&self, now: Moment) -> u32 {
        if self.is_steady(now) { 0 } else { self.failures }
    }
}
