//! The targets that are out of service on purpose.
//!
//! An announcement holds while the health check keeps failing, even if the node that saw it has restarted.

use std::collections::BTreeMap;

use tradewind_model::reports::outcome_counts::{MAX_PLANNED_DOWNTIME, OutcomeSummary};

/// What nodes have reported about a target outlasts its return, and a node's restart takes some time.
const GRACE_SECONDS: u64 = 20;
/// Nodes up to 0.4.0 report an announcement only in these words.
const RELEASED_ANNOUNCEMENT: &str = "status 503";

/// By the URLs of their targets.
#[derive(Clone, Debug, Default)]
pub(crate) struct Downtimes(BTreeMap<String, Downtime>);

#[derive(Clone, Debug)]
struct Downtime {
    since: u64,
    last: u64,
    /// A later failure needs an announcement of its own.
    has_returned: bool,
}

impl Downtimes {
    /// Takes the summary of a node at which these checks failed `before`.
    pub(super) fn add(
        &mut self,
        outcomes: &OutcomeSummary,
        before: &[(String, String)],
        second: u64,
    ) {
        let OutcomeSummary { failing_checks, planned_downtimes, lists_all_checks, .. } = outcomes;
        let older = failing_checks
            .iter()
            .filter(|(_, why)| !lists_all_checks && why == RELEASED_ANNOUNCEMENT);
        for url in planned_downtimes.iter().chain(older.map(|(url, _)| url)) {
            let current = self.0.get(url).filter(|it| !it.has_returned && it.is_current(second));
            let since = current.map_or(second, |it| it.since);
            self.0.insert(url.clone(), Downtime { since, last: second, has_returned: false });
        }
        for (url, _) in before.iter().chain(failing_checks) {
            let Some(downtime) = self.0.get_mut(url).filter(|it| it.is_current(second)) else {
                continue;
            };
            if failing_checks.iter().all(|(failing, _)| failing != url) {
                // A node that has just started has no results yet.
                downtime.has_returned |= *lists_all_checks || !outcomes.rules.is_empty();
            } else if !downtime.has_returned {
                downtime.last = second;
            }
        }
    }

    pub(super) fn prune(&mut self, second: u64) {
        self.0.retain(|_, downtime| downtime.is_current(second));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_planned(&self, url: &str, second: u64) -> bool {
        self.0.get(url).is_some_and(|it| {
            it.is_current(second) && second < it.since + MAX_PLANNED_DOWNTIME.as_secs()
        })
    }
}

impl Downtime {
    fn is_current(&self, second: u64) -> bool {
        second <= self.last + GRACE_SECONDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announcement_outlasts_its_witness_for_ten_minutes() {
        let mut downtimes = Downtimes::default();
        for second in 0..700 {
            let why = if second == 0 { "status 503" } else { "connection refused" };
            let failing_checks =
                vec![("a".to_owned(), why.to_owned()), ("b".to_owned(), "status 500".to_owned())];
            downtimes.add(&OutcomeSummary { failing_checks, ..Default::default() }, &[], second);
            assert_eq!(
                ["a", "b"].map(|url| downtimes.is_planned(url, second)),
                [second < 600, false]
            );
        }
    }
}
