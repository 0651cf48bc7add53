//! The orchestrators that a node knows, how near each of them is, and which one to follow.
//!
//! Decides only; `feed` has the stream. Invariant: those of the configuration come first and are
//! never forgotten, whatever an orchestrator says.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;

use super::super::times::TIMES;

/// The orchestrators that a node knows.
pub(super) struct Orchestrators {
    known: Vec<Known>,
    configured: usize,
}

/// What is known of one.
struct Known {
    url: Arc<str>,
    /// The usual time to connect to it.
    distance: Option<Duration>,
    /// Whether a question is under way.
    is_asked: bool,
    /// When it last answered; none once it did not.
    answered: Option<Moment>,
    /// Since when it has answered every question, and no stream to it has failed.
    steady_since: Option<Moment>,
    /// Streams that failed, until it was steady for long.
    failures: u32,
}

/// Which orchestrator to open a stream to.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    /// This one.
    Open(Arc<str>),
    /// A better one may still answer.
    Wait,
    /// None answers.
    Nobody,
}

impl Orchestrators {
    pub(super) fn new(configured: &[String]) -> Orchestrators {
        let mut known: Vec<Known> = Vec::new();
        for url in configured {
            if !known.iter().any(|one| *one.url == **url) {
                known.push(Known::new(url));
            }
        }
        Orchestrators { configured: known.len(), known }
    }

    /// Replaces those that were learned. Without a configured one the node shall have none.
    pub(super) fn learn(&mut self, urls: &[String]) {
        if self.configured == 0 {
            return;
        }
        let former = self.known.split_off(self.configured);
        let mut former: Vec<Option<Known>> = former.into_iter().map(Some).collect();
        for url in urls {
            if self.known.iter().any(|one| *one.url == **url) {
                continue;
            }
            let same = |one: &&mut Option<Known>| one.as_ref().is_some_and(|one| *one.url == **url);
            let held = former.iter_mut().find(same).and_then(Option::take);
            self.known.push(held.unwrap_or_else(|| Known::new(url)));
        }
    }

    /// All URLs, with the time to connect where it is known.
    pub(super) fn list(&self) -> Vec<(Arc<str>, Option<Duration>)> {
        self.known.iter().map(|one| (one.url.clone(), one.distance)).collect()
    }

    /// Whether the operator named this one.
    pub(super) fn is_configured(&self, url: &str) -> bool {
        self.known[..self.configured].iter().any(|one| *one.url == *url)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether there is a choice.
    pub(super) fn are_several(&self) -> bool {
        self.known.len() > 1
    }

    pub(super) fn first(&self) -> Option<Arc<str>> {
        self.known.first().map(|one| one.url.clone())
    }

    /// Whom to connect to now, to see who answers and how soon.
    pub(super) fn ask(&mut self) -> Vec<Arc<str>> {
        let ask = |one: &mut Known| {
            one.is_asked = true;
            one.url.clone()
        };
        self.known.iter_mut().map(ask).collect()
    }

    /// The answer to a question: the time to connect, or none.
    pub(super) fn answered(&mut self, url: &str, time: Option<Duration>, now: Moment) {
        let Some(one) = self.known.iter_mut().find(|one| *one.url == *url) else { return };
        one.is_asked = false;
        let Some(time) = time else {
            // The answer to an earlier question may come after that to a later one.
            if !one.answers(now) {
                (one.answered, one.steady_since) = (None, None);
            }
            return;
        };
        one.answered = Some(now);
        one.distance = Some(one.distance.map_or(time, |held| (held + time) / 2));
        let since = *one.steady_since.get_or_insert(now);
        if now.since(since) >= TIMES.forgiven {
            one.failures = 0;
        }
    }

    /// A stream to it broke, or could not be opened.
    pub(super) fn failed(&mut self, url: &str) {
        if let Some(one) = self.known.iter_mut().find(|one| *one.url == *url) {
            one.failures = one.failures.saturating_add(1);
            (one.answered, one.steady_since) = (None, None);
        }
    }

    /// Whom to follow, of those that answer. They were asked at `asked`, all at once: the first to
    /// answer is the nearest, unless a stream to it failed lately.
    pub(super) fn choose(&self, asked: Moment, now: Moment) -> Choice {
        let is_late = now.since(asked) >= TIMES.answer;
        let answering = self.known.iter().filter(|one| one.answers(now));
        let best = answering.min_by_key(|one| (one.penalty(now), one.distance));
        let rest = self.known.iter().filter(|one| one.is_asked && !one.answers(now));
        match best {
            Some(best) if is_late => Choice::Open(best.url.clone()),
            Some(best) if rest.clone().all(|one| one.penalty(now) >= best.penalty(now)) => {
                Choice::Open(best.url.clone())
            }
            None if is_late || rest.clone().next().is_none() => Choice::Nobody,
            _ => Choice::Wait,
        }
    }

    /// Whether another one answers that failed no more often than this one.
    pub(super) fn has_alternative(&self, url: &str, now: Moment) -> bool {
        let Some(this) = self.known.iter().find(|one| *one.url == *url) else { return true };
        let others = self.known.iter().filter(|one| *one.url != *url);
        others.into_iter().any(|one| one.answers(now) && one.penalty(now) <= this.penalty(now))
    }

    /// Whether another one has failed less often than this one.
    pub(super) fn has_better(&self, url: &str, now: Moment) -> bool {
        let this = self.known.iter().find(|one| *one.url == *url);
        let failures = this.map_or(u32::MAX, |one| one.penalty(now));
        self.known.iter().any(|one| *one.url != *url && one.penalty(now) < failures)
    }

    /// An orchestrator that is clearly nearer than the one that is followed, and that was there for
    /// a while.
    pub(super) fn nearer(&self, followed: &str, now: Moment) -> Option<Arc<str>> {
        let held = self.known.iter().find(|one| *one.url == *followed)?.distance?;
        let steady = self.known.iter().filter(|one| one.answers(now) && one.is_steady(now));
        let nearest = steady.min_by_key(|one| one.distance)?;
        let is_clear = nearest.distance? * 3 / 2 + MARGIN <= held;
        is_clear.then(|| nearest.url.clone())
    }
}

impl Known {
    fn new(url: &str) -> Known {
        Known {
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

    /// The more often it failed, the longer it takes.
    fn is_steady(&self, now: Moment) -> bool {
        let patience = TIMES.steady * (1 << self.failures.min(5));
        self.steady_since.is_some_and(|since| now.since(since) >= patience)
    }

    /// Failures that still count.
    fn penalty(&self, now: Moment) -> u32 {
        if self.is_steady(now) { 0 } else { self.failures }
    }
}

/// No node moves for a gain of less than this.
const MARGIN: Duration = Duration::from_millis(5);
