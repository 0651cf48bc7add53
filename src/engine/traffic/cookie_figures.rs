//! Finds the rules whose `cache` filter needs `sessionCookies`, or lacks a name there.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::cache_traffic::{CacheResult, CacheSummary, RuleCookies};

use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;

/// Long enough to try a page in a browser, and then run `check`.
const WINDOW: Duration = Duration::from_secs(60);
/// Reports within this time are added up, and forgotten together.
const STEP: Duration = Duration::from_secs(10);
/// Rules that are kept for each step.
const RULES_MAX: usize = 1_000;
/// Fewer misses are not worth a notice.
const COOKIE_MISSES_MIN: u64 = 10;
/// Problems that are reported.
const PROBLEMS_MAX: usize = 20;

/// The sums of each step in the last minute, with its beginning.
#[derive(Clone, Debug, Default)]
pub(crate) struct CookieFigures(VecDeque<(Moment, BTreeMap<RuleId, Sums>)>);

#[derive(Clone, Debug, Default)]
struct Sums {
    misses: u64,
    cookie_misses: u64,
    dropped: Option<String>,
}

impl CookieFigures {
    /// Adds the report of a node.
    pub(super) fn add(&mut self, cookies: &[RuleCookies], cache: &CacheSummary, now: Moment) {
        self.0.retain(|(begun, _)| now.since(*begun) < WINDOW);
        if self.0.back().is_none_or(|(begun, _)| now.since(*begun) >= STEP) {
            self.0.push_back((now, BTreeMap::new()));
        }
        let Some((_, rules)) = self.0.back_mut() else { return };
        let mut add = |id: &RuleId, more: Sums| {
            if rules.len() < RULES_MAX || rules.contains_key(id) {
                rules.entry(id.clone()).or_default().add(&more);
            }
        };
        for one in cookies {
            add(
                &one.rule,
                Sums { misses: 0, cookie_misses: one.misses, dropped: one.dropped.clone() },
            );
        }
        for one in &cache.rules {
            let misses = one.requests.with(CacheResult::Miss);
            add(&one.rule, Sums { misses, ..Sums::default() });
        }
    }

    /// At most one for each rule, the warnings first.
    pub(crate) fn findings(&self, now: Moment) -> Vec<Finding> {
        let mut rules: BTreeMap<&RuleId, Sums> = BTreeMap::new();
        let steps = self.0.iter().filter(|(begun, _)| now.since(*begun) < WINDOW);
        for (id, sums) in steps.flat_map(|(_, rules)| rules) {
            rules.entry(id).or_default().add(sums);
        }
        let mut found: Vec<_> = rules.iter().filter_map(|(id, sums)| sums.finding(id)).collect();
        found.sort_by_key(|finding| finding.severity);
        found.truncate(PROBLEMS_MAX);
        found
    }
}

impl Sums {
    fn add(&mut self, more: &Sums) {
        self.misses = self.misses.saturating_add(more.misses);
        self.cookie_misses = self.cookie_misses.saturating_add(more.cookie_misses);
        if more.dropped.is_some() {
            self.dropped.clone_from(&more.dropped);
        }
    }

    fn finding(&self, id: &RuleId) -> Option<Finding> {
        // A report may have had no room for the rule's total.
        let cookie_misses = self.cookie_misses.min(self.misses);
        let finding = if let Some(name) = &self.dropped {
            let text = format!(
                "{id}: the cache removes the cookie {name} from requests, and has dropped a \
                 Set-Cookie that would overwrite it"
            );
            let next = format!("add {name} to cache.sessionCookies if the application reads it");
            Finding::new(Severity::Warning, "cache_drops_cookie", text, next)
        } else if cookie_misses >= COOKIE_MISSES_MIN && cookie_misses > self.misses / 2 {
            let text = format!(
                "{id}: cookies have caused {cookie_misses} of {} cache misses in the last minute",
                self.misses
            );
            let next = "list the cookies that the application reads in cache.sessionCookies";
            Finding::new(Severity::Notice, "cache_cookie_misses", text, next)
        } else {
            return None;
        };
        Some(finding.with_rule(id.clone()))
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::reports::cache_traffic::{CacheRequests, RuleCacheTraffic};

    use super::*;

    #[test]
    fn dropped_cookies_and_a_majority_of_misses_are_reported_for_a_minute() {
        for (all, misses, dropped, expected) in [
            (30, 16, None, Some("cache_cookie_misses")),
            (30, 15, None, None),
            (9, 9, None, None),
            (1, 0, Some("cart".to_owned()), Some("cache_drops_cookie")),
        ] {
            let rule = RuleId::parse("shop").unwrap();
            let requests = CacheRequests { by_result: [0, 0, 0, 0, 0, all, 0], hidden_failures: 0 };
            let rules = vec![RuleCacheTraffic { rule: rule.clone(), requests, unstored: None }];
            let cache = CacheSummary { rules, ..CacheSummary::default() };
            let mut figures = CookieFigures::default();
            figures.add(&[RuleCookies { rule, misses, dropped }], &cache, Moment::START);
            assert_eq!(figures.findings(Moment::START + STEP).first().map(|it| it.kind), expected);
            assert_eq!(figures.findings(Moment::START + WINDOW), []);
        }
    }
}
