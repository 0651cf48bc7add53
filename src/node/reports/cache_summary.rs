//! The part of a traffic summary that covers the response cache.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::model::cache_traffic::{CacheSize, CacheSummary, RuleCacheTraffic};
use crate::model::traffic::Requests;
use crate::proxy::routes::active::ActiveRoute;

/// Rules in a summary; fewer fit into a message.
const RULES_MAX: usize = 64;

/// What the cache did since the last summary; none if it is empty and had no requests. `busy` has all
/// rules with requests in that time.
pub(super) fn summarize(
    busy: &[(Requests, &Arc<ActiveRoute>)],
    size: CacheSize,
) -> Option<CacheSummary> {
    let mut summary = CacheSummary { size, ..CacheSummary::default() };
    for (_, route) in busy {
        let Some(counters) = route.payload.stats.counters.used_cache() else { continue };
        let (requests, unstored) = counters.take();
        if requests.total() > 0 {
            summary.total.add(&requests);
            let unstored = unstored.map(|(reason, count)| (reason.to_owned(), count));
            summary.rules.push(RuleCacheTraffic { rule: route.id.clone(), requests, unstored });
        }
    }
    let rules = &mut summary.rules;
    rules.sort_by_key(|rule| Reverse((rule.requests.hidden_failures, rule.requests.total())));
    rules.truncate(RULES_MAX);
    (!rules.is_empty() || size.entries > 0).then_some(summary)
}
