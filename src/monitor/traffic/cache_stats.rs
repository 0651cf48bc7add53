//! Adds up what the caches of all nodes did in the last seconds, and finds the rules that only work
//! because of stale responses.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::{CacheRequests, RuleCacheTraffic};
use tradewind_model::reports::traffic::share;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep};
use crate::fleet::problem_kind::ProblemKind;

/// The maximum number of reasons for not storing a response that are kept per rule.
const REASONS_MAX: usize = 16;
/// The minimum number of hidden failures that is reported, so that a single failure is ignored.
const HIDDEN_FAILURES_MIN: u64 = 2;
/// Hidden failures are reported once they are this share of the requests that needed a target.
const HIDDEN_SHARE_MIN: f64 = 0.05;

/// The recent cache results, summed over all nodes.
#[derive(Clone, Debug, Default)]
pub struct CacheSums {
    /// The requests of all rules with a cache.
    pub total: CacheRequests,
    /// The results for each rule that summaries have listed.
    pub rules: BTreeMap<RuleId, RuleCacheSums>,
}

/// What the caches did with the requests of one rule.
#[derive(Clone, Debug, Default)]
pub struct RuleCacheSums {
    /// The rule's requests, by cache result.
    pub requests: CacheRequests,
    unstored: BTreeMap<String, u64>,
}

impl CacheSums {
    /// Warns about rules whose targets fail while their clients get stale responses, worst first.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut hiding: Vec<_> = self.rules.iter().filter(|(_, it)| it.hides_failures()).collect();
        hiding.sort_by_key(|(_, rule)| std::cmp::Reverse(rule.requests.hidden_failures));

        hiding.into_iter().map(|(id, rule)| stale_finding(id, rule)).collect()
    }
}

fn stale_finding(id: &RuleId, rule: &RuleCacheSums) -> Finding {
    let percent = 100.0 * share(rule.requests.hidden_failures, rule.requests.total());
    let text = format!(
        "{id}: the targets are failing, and {:.0} % of requests get stale responses from the \
         cache; these requests will fail once staleIfError expires",
        percent.max(1.0)
    );
    let next = NextStep::advise(
        "check the rule's targets, and review recent changes",
        format!("tradewind rule history {id}"),
    );

    Finding::new(Severity::Warning, ProblemKind::CacheServesStale, text, next).with_rule(id.clone())
}

impl RuleCacheSums {
    pub(super) fn count(&mut self, new: &RuleCacheTraffic) {
        self.requests.add(&new.requests);
        if let Some((reason, count)) = &new.unstored {
            self.count_unstored(reason, *count);
        }
    }

    pub(super) fn add(&mut self, more: &RuleCacheSums) {
        self.requests.add(&more.requests);
        for (reason, count) in &more.unstored {
            self.count_unstored(reason, *count);
        }
    }

    fn count_unstored(&mut self, reason: &str, count: u64) {
        if self.unstored.len() < REASONS_MAX || self.unstored.contains_key(reason) {
            *self.unstored.entry(reason.to_owned()).or_default() += count;
        }
    }

    /// The most frequent reason why a response was not stored, and the number of those responses.
    pub fn most_frequent_unstored(&self) -> Option<(&str, u64)> {
        let (reason, count) = self.unstored.iter().max_by_key(|(_, count)| **count)?;
        Some((reason, *count))
    }

    /// Whether stale responses hide a significant share of target failures. Cache hits are
    /// excluded, because they reveal nothing about a target's health.
    fn hides_failures(&self) -> bool {
        let hidden = self.requests.hidden_failures;
        let at_targets = self.requests.total() - self.requests.reused() + hidden;
        hidden >= HIDDEN_FAILURES_MIN && share(hidden, at_targets) >= HIDDEN_SHARE_MIN
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::reports::cache_traffic::CacheSummary;
    use tradewind_model::reports::summary::TrafficSummary;
    use tradewind_model::samples::{id, node, s};

    use super::*;
    use crate::traffic::fleet_traffic::FleetTraffic;

    fn summary(hits: u64, hidden_failures: u64, misses: u64, reason: &str) -> TrafficSummary {
        let by_result = [hits, hidden_failures, 0, 0, 0, misses, 0];
        let requests = CacheRequests { by_result, hidden_failures };
        let unstored = Some((reason.to_owned(), misses));
        let cache = Some(CacheSummary { total: requests, ..CacheSummary::default() });
        let mut summary = TrafficSummary { cache, ..Default::default() };
        summary.rule_mut(&id("shop")).cache = Some(RuleCacheTraffic { requests, unstored });
        summary
    }

    fn traffic(summaries: impl IntoIterator<Item = (u64, TrafficSummary)>) -> FleetTraffic {
        let mut traffic = FleetTraffic::default();
        for (second, summary) in summaries {
            traffic.add_summary(&node(), "", &summary, s(second));
        }
        traffic
    }

    #[test]
    fn warns_when_stale_responses_hide_origin_failures() {
        let findings = |hits, hidden, misses| {
            traffic([(1, summary(hits, hidden, misses, "private"))]).recent_cache(s(2)).findings()
        };
        let problems = findings(10_000, 20, 0);
        assert_eq!((problems.len(), problems[0].severity), (1, Severity::Warning));
        assert_eq!(findings(0, 4, 100), [], "most requests reach a target");
        assert_eq!(findings(0, 1, 0), [], "one failure");
    }

    #[test]
    fn cache_stats_are_summed_over_sliding_window() {
        let traffic = traffic([
            (1, summary(5, 0, 4, "private")),
            (1, summary(5, 0, 3, "set_cookie")),
            (2, summary(5, 0, 3, "set_cookie")),
        ]);
        let sums = traffic.recent_cache(s(3));
        assert_eq!((sums.total.total(), sums.total.reused()), (25, 15));
        let reasons: Vec<_> = sums.rules.values().map(|it| it.most_frequent_unstored()).collect();
        assert_eq!(reasons, [Some(("set_cookie", 6))]);
        assert_eq!(traffic.recent_cache(s(12)).total.total(), 8);
    }
}
