//! The key `cache` of the fleet document: what the caches of all nodes hold and answer.

use std::cmp::Reverse;

use tradewind_model::moment::Moment;
use tradewind_model::reports::cache_traffic::{CacheRequests, CacheResult, CacheSize};
use tradewind_model::rule::Rule;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;

use super::document::rules::Label;
use super::document::traffic::{Cache, CacheStats, CachedRule, Unstored};
use super::stats::{rate, rounded_share};

const RULES_MAX: usize = 100;

/// Summarises the caches of all nodes, or returns `None` if no node uses its cache. `seconds` is
/// the time that the recent stats cover.
pub(super) fn cache(traffic: &FleetTraffic, now: Moment, seconds: f64) -> Option<Cache> {
    let sums = traffic.recent_cache(now);
    let mut size = CacheSize::default();
    for (_, node) in traffic.nodes(now) {
        size.add(node.cache_size);
    }
    if sums.total.total() == 0 && size.entries == 0 {
        return None;
    }

    let mut rules: Vec<_> = sums.rules.iter().collect();
    rules.sort_by_key(|(_, rule)| Reverse((rule.requests.hidden_failures, rule.requests.total())));
    let rules = rules.into_iter().take(RULES_MAX).map(|(id, rule)| CachedRule {
        id: id.to_string(),
        stats: stats(&rule.requests, seconds),
        unstored: rule.most_frequent_unstored().map(|(reason, count)| Unstored {
            reason: reason.to_owned(),
            share: part(count, &rule.requests),
        }),
    });

    let CacheSize { bytes, limit_bytes, entries } = size;
    let stats = stats(&sums.total, seconds);
    Some(Cache { stats, rules: rules.collect(), bytes, limit_bytes, entries })
}

/// The label of a rule or a site that has `cache` filters of its own.
pub(super) fn label(rule: &Rule) -> Option<Label> {
    let caches = rule.filters.iter().filter_map(|filter| {
        let (filter, conditions) = filter.parts();
        Some((!filter.settings::<CacheFilter>()?.off, conditions.is_empty()))
    });

    let text = match caches.collect::<Vec<_>>()[..] {
        [] => return None,
        [(true, true)] => "cache",
        [(false, true)] => "cache off",
        ref all if all.iter().any(|(is_on, _)| *is_on) => "cache for some requests",
        _ => "cache off for some requests",
    };
    Some(Label::with_text("cache", text.to_owned(), false))
}

fn stats(requests: &CacheRequests, seconds: f64) -> CacheStats {
    let has_requests = requests.total() > 0;
    let entry = |it: CacheResult| (it.as_str().to_owned(), part(requests.with(it), requests));
    CacheStats {
        requests_per_second: rate(requests.total(), seconds),
        results: has_requests.then(|| CacheResult::ALL.into_iter().map(entry).collect()),
        hit_share: hit_share(requests),
        stale_on_error_share: has_requests.then(|| part(requests.hidden_failures, requests)),
    }
}

pub(super) fn hit_share(requests: &CacheRequests) -> Option<f64> {
    (requests.total() > 0).then(|| part(requests.reused(), requests))
}

fn part(count: u64, requests: &CacheRequests) -> f64 {
    rounded_share(count, requests.total())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tradewind_rules::documents::document::rule_data_from_json;

    use super::*;

    #[test]
    fn cache_label_shows_whether_all_requests_are_cached() {
        let when = json!([{ "path": { "prefix": "/a" } }]);
        for (filters, text) in [
            (json!([]), None),
            (json!([{ "cache": {} }]), Some("cache")),
            (json!([{ "cache": { "off": true } }]), Some("cache off")),
            (json!([{ "cache": {}, "when": when }]), Some("cache for some requests")),
        ] {
            let data = json!({ "filters": filters, "targets": [{ "url": "http://127.0.0.1:1" }] });
            let rule = rule_data_from_json("a", &data).unwrap_or_else(|it| panic!("{it}")).rule;
            assert_eq!(json!(label(&rule))["text"].as_str(), text);
        }
    }
}
