//! Reports on the response cache, in traffic summaries and in metrics.

use std::cmp::Reverse;
use std::sync::Arc;

use tradewind_model::reports::cache_traffic::{
    CacheSize, CacheSummary, RuleCacheTraffic, RuleCookies,
};
use tradewind_model::reports::traffic::Requests;
use tradewind_platform::telemetry::metric_text;
use tradewind_proxy::cache::store::Statistics;
use tradewind_proxy::routes::active::ActiveRoute;

/// The most rules in a cache summary. More would not fit into a message anyway.
const RULES_MAX: usize = 64;

/// Summarises the cache's activity since the last summary. `busy` holds all rules with requests in
/// that time. Returns `None` if the cache is empty and had no requests.
pub(super) fn summarize(
    busy: &[(Requests, &Arc<ActiveRoute>)],
    store: Statistics,
) -> Option<CacheSummary> {
    let size = CacheSize { bytes: store.bytes, limit_bytes: store.limit, entries: store.entries };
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

/// The rules whose caches were affected by cookies since the last summary, the worst first.
pub(super) fn cookies(busy: &[(Requests, &Arc<ActiveRoute>)]) -> Vec<RuleCookies> {
    let mut rules = Vec::new();
    for (_, route) in busy {
        let Some(counters) = route.payload.stats.counters.used_cache() else { continue };
        let (misses, dropped) = counters.take_cookies();
        if misses > 0 || dropped.is_some() {
            rules.push(RuleCookies { rule: route.id.clone(), misses, dropped });
        }
    }

    rules.sort_by_key(|rule| Reverse((rule.dropped.is_some(), rule.misses)));
    rules.truncate(RULES_MAX);
    rules
}

/// Writes the gauges and counters of the store as Prometheus text.
pub(crate) fn write_metrics(store: Statistics, out: &mut String) {
    let gauges = [
        ("tradewind_cache_bytes", store.bytes, "Memory used by the cache."),
        ("tradewind_cache_limit_bytes", store.limit, "Current memory limit of the cache."),
        ("tradewind_cache_entries", store.entries, "Number of keys in the cache."),
    ];
    for (name, value, help) in gauges {
        metric_text::value(name, "gauge", help, value, out);
    }

    let counters = [
        ("tradewind_cache_evictions_total", store.evictions, "Keys evicted to free space."),
        ("tradewind_cache_purges_total", store.purges, "Number of purges applied."),
        ("tradewind_cache_emptied_total", store.emptied, "Number of full cache flushes."),
    ];
    for (name, value, help) in counters {
        metric_text::value(name, "counter", help, value, out);
    }
}
