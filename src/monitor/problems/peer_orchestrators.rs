//! Tracks which of the cluster's other orchestrators respond, and the problems that they report.
//!
//! An orchestrator that shuts down normally leaves the cluster's list and is forgotten. An
//! orchestrator that stopped responding before it left is remembered for a day, because an operator
//! has to check its machine.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep};
use crate::fleet::problem_kind::ProblemKind;

/// The state of the other orchestrators, by URL.
#[derive(Clone, Debug, Default)]
pub struct PeerOrchestrators {
    known: BTreeMap<String, PeerOrchestrator>,
}

#[derive(Clone, Debug)]
struct PeerOrchestrator {
    /// When the orchestrator stopped responding.
    silent: Option<Moment>,
    /// The problem that the orchestrator reports about itself. Empty if it is healthy.
    error: String,
}

impl PeerOrchestrators {
    /// Sets the URLs of the other orchestrators that the cluster currently lists.
    pub fn named<'a>(&mut self, urls: impl Iterator<Item = &'a String>, now: Moment) {
        let urls: Vec<&String> = urls.collect();
        self.known.retain(|url, held| {
            let is_dead =
                |since: Moment| (SHUTDOWN_GRACE..SILENCE_RETENTION).contains(&now.since(since));
            urls.contains(&url) || held.silent.is_some_and(is_dead)
        });

        for url in urls {
            let first = || PeerOrchestrator { silent: Some(now), error: String::new() };
            self.known.entry(url.clone()).or_insert_with(first);
        }
    }

    /// Records a response from the orchestrator at `url`, and the problem that it reports.
    pub fn heard(&mut self, url: &str, error: &str) {
        if let Some(held) = self.known.get_mut(url) {
            held.silent = None;
            if held.error != error {
                error.clone_into(&mut held.error);
            }
        }
    }

    /// Records that the orchestrator at `url` does not respond.
    pub fn lost(&mut self, url: &str, now: Moment) {
        if let Some(held) = self.known.get_mut(url) {
            held.silent.get_or_insert(now);
        }
    }

    /// The number of orchestrators that do not respond.
    pub fn silent(&self, now: Moment) -> usize {
        self.known.values().filter(|held| held.silent_since(now).is_some()).count()
    }

    /// Returns an error for each orchestrator that does not respond or reports a problem.
    pub fn findings(&self, now: Moment) -> Vec<Finding> {
        self.known.iter().filter_map(|(url, peer)| peer.finding(url, now)).collect()
    }
}

impl PeerOrchestrator {
    fn finding(&self, url: &str, now: Moment) -> Option<Finding> {
        if let Some(since) = self.silent_since(now) {
            let text = format!("orchestrator {url} is not responding");
            let next = "restart the orchestrator, or check its machine and network".to_owned();
            let gone = Finding::new(Severity::Error, ProblemKind::OrchestratorGone, text, next);
            return Some(gone.about(url).with_since(since));
        }
        if self.error.is_empty() {
            return None;
        }

        let text = format!("the orchestrator {url}: {}", self.error);
        let next = NextStep::run(format!("tradewind check --orchestrator {url}"));
        Some(
            Finding::new(Severity::Error, ProblemKind::OrchestratorUnhealthy, text, next)
                .about(url),
        )
    }

    fn silent_since(&self, now: Moment) -> Option<Moment> {
        self.silent
            .filter(|since| (SILENCE_TIMEOUT..SILENCE_RETENTION).contains(&now.since(*since)))
    }
}

/// The time within which an orchestrator that shuts down normally leaves the cluster's list, after
/// it stops responding.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// How long an orchestrator may be silent before it is reported. A restart takes less time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a silent orchestrator is reported.
const SILENCE_RETENTION: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_peer_orchestrator_after_crash_but_not_after_shutdown() {
        let urls = ["http://a:1", "http://b:1"].map(str::to_owned);
        let at = |seconds| Moment::START + Duration::from_secs(seconds);
        let mut peers = PeerOrchestrators::default();
        peers.named(urls.iter(), at(10));
        urls.iter().for_each(|url| peers.heard(url, ""));
        assert!(peers.findings(at(60)).is_empty());

        // The first peer is killed and stops responding before its lease expires.
        // The second one shuts down cleanly.
        peers.lost(&urls[0], at(60));
        assert!(peers.findings(at(61)).is_empty(), "it may be restarted");

        peers.lost(&urls[1], at(69));
        peers.named([].into_iter(), at(70));
        let problems = peers.findings(at(3_600));
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert_eq!(problems[0].text(), "orchestrator http://a:1 is not responding");
        assert_eq!((problems[0].since, peers.silent(at(3_600))), (Some(at(60)), 1));

        peers.named(urls[..1].iter(), at(4_000));
        peers.heard(&urls[0], "its disk is full");
        let problems = peers.findings(at(4_001));
        assert_eq!(problems[0].text(), "the orchestrator http://a:1: its disk is full");

        peers.heard(&urls[0], "");
        assert!(peers.findings(at(4_002)).is_empty());
    }
}
