//! Decides when to log that a node follows no orchestrator, and keeps the reason for its status.
//!
//! The latest failure is kept for each URL, because a node tries its orchestrators in turn. A
//! failure that needs an operator is logged at once, and a transient one only after a grace period.
//! Repeated warnings are rate-limited. The caller passes in the time and does the logging.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::subscriber::failure::FollowFailure;

/// How long a failure that may resolve itself lasts before it is logged.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Time between two warnings about the same failure.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// The failures since the node last followed an orchestrator, and what was logged.
#[derive(Debug, Default)]
pub(crate) struct FollowReport {
    failures: BTreeMap<Arc<str>, FollowFailure>,
    since: Option<Moment>,
    text: Option<Arc<str>>,
    /// Whether a warning was logged since the node last followed an orchestrator.
    warned: bool,
    /// When the last warning was logged. A successful stream does not reset this, so that a stream
    /// that keeps ending early cannot flood the log.
    warned_at: Option<Moment>,
    warned_of: BTreeMap<Arc<str>, FollowFailure>,
}

impl FollowReport {
    /// Records a failure; returns whether to log `text` now.
    pub(crate) fn failed(&mut self, url: &Arc<str>, failure: FollowFailure, now: Moment) -> bool {
        let since = *self.since.get_or_insert(now);
        let is_repetition = self.warned_at.is_some_and(|at| now.since(at) < WARNING_INTERVAL);
        let is_due = if failure.is_transient {
            // Delay the warning, because the orchestrator may be starting at the same time as the
            // node.
            !is_repetition && now.since(since) >= GRACE_PERIOD
        } else {
            !is_repetition || self.warned_of.get(url) != Some(&failure)
        };

        if is_due {
            self.warned = true;
            self.warned_at = Some(now);
            self.warned_of.insert(url.clone(), failure.clone());
        }

        self.failures.insert(url.clone(), failure);
        let each = self.failures.iter().map(|(url, failure)| format!("{url}: {}", failure.text));
        self.text = Some(each.collect::<Vec<_>>().join("; ").into());
        is_due
    }

    /// Clears the failures once the node follows an orchestrator. Returns whether a warning had
    /// been logged.
    pub(crate) fn following(&mut self) -> bool {
        self.failures.clear();
        self.since = None;
        self.text = None;
        std::mem::take(&mut self.warned)
    }

    /// Returns why the node follows no orchestrator. `None` while it follows one, and before the
    /// first failure.
    pub(crate) fn text(&self) -> Option<Arc<str>> {
        self.text.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: u64) -> Moment {
        Moment::START + Duration::from_secs(number)
    }

    #[test]
    fn persistent_failure_is_logged_once_per_minute() {
        let (mut report, url) = (FollowReport::default(), Arc::from("http://a:1"));
        let mut logged = Vec::new();
        for at in (0..130).step_by(5) {
            if report.failed(&url, FollowFailure::permanent("wrong token"), second(at)) {
                logged.push(at);
            }
        }
        assert_eq!(logged, [0, 60, 120]);
        assert_eq!(report.text().as_deref(), Some("http://a:1: wrong token"));
        assert!(report.failed(&url, FollowFailure::permanent("other fleet"), second(131)));
        assert!(report.following(), "a warning was logged");
        assert_eq!(report.text(), None);
    }

    #[test]
    fn flapping_stream_does_not_flood_log() {
        let (mut report, url) = (FollowReport::default(), Arc::from("http://a:1"));
        let ends = |report: &mut FollowReport, at| {
            let is_logged = report.failed(&url, FollowFailure::permanent("same --id"), second(at));
            report.following();
            is_logged
        };
        assert_eq!((0..100).filter(|at| ends(&mut report, *at)).count(), 2);
    }

    #[test]
    fn starting_before_orchestrator_logs_no_warning() {
        let (mut report, url) = (FollowReport::default(), Arc::from("http://a:1"));
        let refused = || FollowFailure::transient("connection refused");
        assert!(!report.failed(&url, refused(), second(0)));
        assert!(!report.failed(&url, refused(), second(4)));
        assert!(report.text().is_some(), "the status has the reason meanwhile");
        assert!(!report.following(), "nothing was logged");
        assert!(!report.failed(&url, refused(), second(100)));
        assert!(report.failed(&url, refused(), second(105)), "it does not resolve itself");
    }

    #[test]
    fn status_lists_failure_reason_per_orchestrator() {
        let (mut report, now) = (FollowReport::default(), second(0));
        let [one, two] = ["http://a:1", "http://b:2"].map(Arc::from);
        assert!(report.failed(&one, FollowFailure::permanent("wrong token"), now));
        assert!(!report.failed(&two, FollowFailure::transient("refused"), now));
        assert_eq!(report.text().as_deref(), Some("http://a:1: wrong token; http://b:2: refused"));
        assert!(!report.failed(&one, FollowFailure::permanent("wrong token"), now));
    }
}
