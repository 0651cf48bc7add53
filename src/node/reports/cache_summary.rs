//! Reports on the response cache, in traffic summaries and in metrics.

use std::cmp::Reverse;
use std::sync::Arc;

use tradewind_model::reports::cache_traffic::{
    CacheSize, CacheSummary, RuleCacheTraffic, RuleCookies,
};
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::reports::traffic::Requests;
use tradewind_proxy::cache::store::Statistics;
use tradewind_proxy::routes::active::ActiveRoute;
use tradewind_telemetry::metric_text;

/// The most rules in a cache summary. More would not fit into a message anyway.
const RULES_MAX: usize = 64;

/// Adds the cache's activity since the last summary, unless the cache is empty and had no requests.
/// `busy` holds all rules with requests in that time.
pub(super) fn add_stats(
    busy: &[(Requests, &Arc<ActiveRoute>)],
    store: Statistics,
    summary: &mut TrafficSummary,
) {
    let size = CacheSize { bytes: store.bytes, limit_bytes: store.limit, entries: store.entries };
    let mut cache = CacheSummary { size, ..CacheSummary::default() };
    let mut rules = Vec::new();
    for (_, route) in busy {
        let Some(counters) = route.payload.stats.counters.used_cache() else { continue };
        let (requests, unstored) = counters.take();
        if requests.total() > 0 {
            cache.total.add(&requests);
            let unstored = unstored.map(|(reason, count)| (reason.to_owned(), count));
            rules.push((&route.id, RuleCacheTraffic { requests, unstored }));
        }
    }

    summary.cache = (!rules.is_empty() || size.entries > 0).then_some(cache);
    rules.sort_by_key(|(_, traffic)| Reverse(traffic.importance()));
    for (id, traffic) in rules.into_iter().take(RULES_MAX) {
        summary.rule_mut(id).cache = Some(traffic);
    }
}

/// Adds the rules whose caches were most affected by cookies since the last summary.
pub(super) fn add_cookies(busy: &[(Requests, &Arc<ActiveRoute>)], summary: &mut TrafficSummary) {
    let mut rules = Vec::new();
    for (_, route) in busy {
        let Some(counters) = route.payload.stats.counters.used_cache() else { continue };
        let (misses, dropped) = counters.take_cookies();
        if misses > 0 || dropped.is_some() {
            rules.push((&route.id, RuleCookies { misses, dropped }));
        }
    }

    rules.sort_by_key(|(_, cookies)| Reverse(cookies.importance()));
    for (id, cookies) in rules.into_iter().take(RULES_MAX) {
        summary.rule_mut(id).cookies = Some(cookies);
    }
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
