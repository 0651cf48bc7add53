//! Adds up what the caches of all nodes did in the last seconds, and finds the rules that only work
//! because of stale responses.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::{CacheRequests, CacheSummary};
use tradewind_model::reports::traffic::share;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, Next};

/// Rules that are kept for each second.
const RULES_MAX: usize = 5_000;
/// Reasons not to store that are kept for each rule.
const REASONS_MAX: usize = 16;
/// A single failure of a target is no problem of its rule.
const HIDDEN_FAILURES_MIN: u64 = 2;
/// From this share of the requests that needed a target on, hidden failures are reported.
const HIDDEN_SHARE_MIN: f64 = 0.05;
/// Problems that are reported.
const PROBLEMS_MAX: usize = 20;

/// The sums of each of the last seconds.
#[derive(Clone, Debug, Default)]
pub(super) struct CacheFigures {
    seconds: VecDeque<(u64, CacheSums)>,
}

/// What the caches of all nodes did in some seconds.
#[derive(Clone, Debug, Default)]
pub struct CacheSums {
    /// The requests of all rules with a cache.
    pub total: CacheRequests,
    /// The rules that summaries have named.
    pub rules: BTreeMap<RuleId, RuleCacheSums>,
}

/// What the caches did with the requests of one rule.
#[derive(Clone, Debug, Default)]
pub struct RuleCacheSums {
    /// Its requests.
    pub requests: CacheRequests,
    unstored: BTreeMap<String, u64>,
}

impl CacheFigures {
    /// Adds a summary that has arrived in this second.
    pub(super) fn add(&mut self, summary: &CacheSummary, second: u64) {
        if self.seconds.back().is_none_or(|(last, _)| *last < second) {
            self.seconds.push_back((second, CacheSums::default()));
        }
        let Some((_, sums)) = self.seconds.back_mut() else { return };
        sums.total.add(&summary.total);
        for rule in &summary.rules {
            let unstored = rule.unstored.iter().map(|(reason, count)| (reason, count));
            sums.add_rule(&rule.rule, &rule.requests, unstored);
        }
    }

    pub(super) fn forget_before(&mut self, second: u64) {
        while self.seconds.front().is_some_and(|(at, _)| *at < second) {
            self.seconds.pop_front();
        }
    }

    pub(super) fn sums(&self, seconds: Range<u64>) -> CacheSums {
        let mut all = CacheSums::default();
        for (_, sums) in self.seconds.iter().filter(|(at, _)| seconds.contains(at)) {
            all.total.add(&sums.total);
            for (id, rule) in &sums.rules {
                all.add_rule(id, &rule.requests, rule.unstored.iter());
            }
        }
        all
    }
}

impl CacheSums {
    /// The rules whose targets fail while their clients get stale responses, the worst first.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn findings(&self) -> Vec<Finding> {
        let mut hiding: Vec<_> = self.rules.iter().filter(|(_, it)| it.hides_failures()).collect();
        hiding.sort_by_key(|(_, rule)| std::cmp::Reverse(rule.requests.hidden_failures));
        let problems = hiding.into_iter().take(PROBLEMS_MAX).map(|(id, rule)| {
            let percent = 100.0 * share(rule.requests.hidden_failures, rule.requests.total());
            let text = format!(
                "{id}: its targets fail, and {:.0} % of the requests get stale responses from the \
                 cache; they will fail when staleIfError has passed",
                percent.max(1.0)
            );
            let next = Next::advise(
                "check the targets of the rule, or",
                format!("tradewind rule history {id}"),
            );
            let problem = Finding::new(Severity::Warning, "cache_serves_stale", text, next);
            problem.with_rule(id.clone())
        });
        problems.collect()
    }

    fn add_rule<'a>(
        &mut self,
        id: &RuleId,
        requests: &CacheRequests,
        unstored: impl Iterator<Item = (&'a String, &'a u64)>,
    ) {
        if self.rules.len() >= RULES_MAX && !self.rules.contains_key(id) {
            return;
        }
        let rule = self.rules.entry(id.clone()).or_default();
        rule.requests.add(requests);
        for (reason, count) in unstored {
            if rule.unstored.len() < REASONS_MAX || rule.unstored.contains_key(reason) {
                *rule.unstored.entry(reason.clone()).or_default() += count;
            }
        }
    }
}

impl RuleCacheSums {
    /// The most frequent reason why a response was not stored, and the number of those responses.
    pub fn most_frequent_unstored(&self) -> Option<(&str, u64)> {
        let (reason, count) = self.unstored.iter().max_by_key(|(_, count)| **count)?;
        Some((reason, *count))
    }

    /// Compares with the requests that needed a target, because hits say nothing about its health.
    fn hides_failures(&self) -> bool {
        let hidden = self.requests.hidden_failures;
        let at_targets = self.requests.total() - self.requests.reused() + hidden;
        hidden >= HIDDEN_FAILURES_MIN && share(hidden, at_targets) >= HIDDEN_SHARE_MIN
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::reports::cache_traffic::RuleCacheTraffic;

    use super::*;

    fn summary(hits: u64, hidden_failures: u64, misses: u64, reason: &str) -> CacheSummary {
        let by_result = [hits, hidden_failures, 0, 0, 0, misses, 0];
        let requests = CacheRequests { by_result, hidden_failures };
        let unstored = Some((reason.to_owned(), misses));
        let rule = RuleCacheTraffic { rule: RuleId::parse("shop").unwrap(), requests, unstored };
        CacheSummary { total: requests, rules: vec![rule], ..CacheSummary::default() }
    }

    #[test]
    fn stale_responses_that_hide_failures_are_a_warning_also_among_many_hits() {
        let mut figures = CacheFigures::default();
        figures.add(&summary(10_000, 20, 0, "private"), 1);
        figures.add(&summary(0, 4, 100, "private"), 2);
        figures.add(&summary(0, 1, 0, "private"), 3);
        let problems = figures.sums(1..2).findings();
        assert_eq!((problems.len(), problems[0].severity), (1, Severity::Warning));
        assert_eq!(figures.sums(2..3).findings(), [], "most requests reach a target");
        assert_eq!(figures.sums(3..4).findings(), [], "one failure");
    }

    #[test]
    fn the_summaries_of_nodes_add_up_until_they_are_forgotten() {
        let mut figures = CacheFigures::default();
        figures.add(&summary(5, 0, 4, "private"), 1);
        figures.add(&summary(5, 0, 3, "set_cookie"), 1);
        figures.add(&summary(5, 0, 3, "set_cookie"), 2);
        let sums = figures.sums(0..3);
        assert_eq!((sums.total.total(), sums.total.reused()), (25, 15));
        let reasons: Vec<_> = sums.rules.values().map(|it| it.most_frequent_unstored()).collect();
        assert_eq!(reasons, [Some(("set_cookie", 6))]);
        figures.forget_before(2);
        assert_eq!(figures.sums(0..3).total.total(), 8);
    }
}
