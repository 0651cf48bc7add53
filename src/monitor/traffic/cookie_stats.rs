//! Finds the rules whose `cache` filter needs `sessionCookies`, or lacks a cookie in that list.

use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::{CacheResult, RuleCacheTraffic, RuleCookies};

use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;
use crate::fleet::problem_kind::ProblemKind;

/// The minimum number of misses caused by cookies that is worth a notice.
const COOKIE_MISSES_MIN: u64 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct CookieSums {
    misses: u64,
    cookie_misses: u64,
    dropped: Option<String>,
}

impl CookieSums {
    /// Adds the report of a node.
    pub(super) fn count(
        &mut self,
        cache: Option<&RuleCacheTraffic>,
        cookies: Option<&RuleCookies>,
    ) {
        self.add(&CookieSums {
            misses: cache.map_or(0, |it| it.requests.with(CacheResult::Miss)),
            cookie_misses: cookies.map_or(0, |it| it.misses),
            dropped: cookies.and_then(|it| it.dropped.clone()),
        });
    }

    pub(super) fn add(&mut self, more: &CookieSums) {
        self.misses = self.misses.saturating_add(more.misses);
        self.cookie_misses = self.cookie_misses.saturating_add(more.cookie_misses);
        if more.dropped.is_some() {
            self.dropped.clone_from(&more.dropped);
        }
    }

    pub(super) fn finding(&self, id: &RuleId) -> Option<Finding> {
        // The count is capped, because a summary may have had no room for the rule's total misses.
        let cookie_misses = self.cookie_misses.min(self.misses);

        let finding = if let Some(name) = &self.dropped {
            let text = format!(
                "{id}: the cache strips cookie {name} from requests and has dropped a Set-Cookie \
                 header for that cookie"
            );
            let next = format!("add {name} to cache.sessionCookies if the application reads it");
            Finding::new(Severity::Warning, ProblemKind::CacheDropsCookie, text, next)
        } else if cookie_misses >= COOKIE_MISSES_MIN && cookie_misses > self.misses / 2 {
            let text = format!(
                "{id}: cookies have caused {cookie_misses} of {} cache misses in the last minute",
                self.misses
            );
            let next = "list the cookies that the application reads in cache.sessionCookies";
            Finding::new(Severity::Notice, ProblemKind::CacheCookieMisses, text, next)
        } else {
            return None;
        };

        Some(finding.with_rule(id.clone()))
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::reports::cache_traffic::{CacheRequests, CacheSummary};
    use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
    use tradewind_model::samples::{node, s};

    use super::*;
    use crate::traffic::fleet_traffic::FleetTraffic;

    #[test]
    fn cache_cookie_problems_are_reported_for_one_minute() {
        for (all, misses, dropped, expected) in [
            (30, 16, None, Some("cache_cookie_misses")),
            (30, 15, None, None),
            (9, 9, None, None),
            (1, 0, Some("cart".to_owned()), Some("cache_drops_cookie")),
        ] {
            let rule = RuleId::parse("shop").unwrap();
            let requests = CacheRequests { by_result: [0, 0, 0, 0, 0, all, 0], hidden_failures: 0 };
            let (cache, details) = (Some(CacheSummary::default()), Some(NodeDetails::default()));
            let mut summary = TrafficSummary { cache, details, ..Default::default() };
            let entry = summary.rule_mut(&rule);
            entry.cache = Some(RuleCacheTraffic { requests, unstored: None });
            entry.cookies = Some(RuleCookies { misses, dropped });

            let mut traffic = FleetTraffic::default();
            traffic.add_summary(&node(), "", &summary, s(0));

            assert_eq!(traffic.cookie_findings(s(10)).first().map(|it| it.kind.as_str()), expected);
            assert_eq!(traffic.cookie_findings(s(60)), []);
        }
    }
}
