//! The key `cache` of the fleet document: what the caches of all nodes hold and answer.

use std::cmp::Reverse;

use serde_json::{Map, Value, json};
use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_model::cache_traffic::{CacheRequests, CacheResult, CacheSize};
use tradewind_model::moment::Moment;
use tradewind_model::rule::Rule;
use tradewind_model::traffic::share;
use tradewind_routing::cache::settings::CacheSettings;

use super::fleet_figures::{rate, rounded};

/// Rules that are listed.
const RULES_MAX: usize = 100;

/// None if no node uses its cache. `seconds` is the time that the recent figures cover.
pub(super) fn cache(traffic: &FleetTraffic, now: Moment, seconds: f64) -> Option<Value> {
    let sums = traffic.recent_cache(now);
    let mut size = CacheSize::default();
    traffic.nodes(now).for_each(|(_, node)| size.add(node.cache_size));
    if sums.total.total() == 0 && size.entries == 0 {
        return None;
    }
    let mut rules: Vec<_> = sums.rules.iter().collect();
    rules.sort_by_key(|(_, rule)| Reverse((rule.requests.hidden_failures, rule.requests.total())));
    let rules = rules.into_iter().take(RULES_MAX).map(|(id, rule)| {
        let mut row = figures(&rule.requests, seconds);
        row["id"] = id.as_str().into();
        if let Some((reason, count)) = rule.most_frequent_unstored() {
            row["unstored"] = json!({ "reason": reason, "share": part(count, &rule.requests) });
        }
        row
    });
    let mut cache = figures(&sums.total, seconds);
    cache["rules"] = rules.collect();
    cache["bytes"] = size.bytes.into();
    cache["limitBytes"] = size.limit_bytes.into();
    cache["entries"] = size.entries.into();
    Some(cache)
}

/// The label of a rule or a site that has `cache` filters of its own.
pub(super) fn label(rule: &Rule) -> Option<Value> {
    let caches = rule.filters.iter().filter_map(|filter| {
        let (filter, conditions) = filter.parts();
        Some((!filter.settings::<CacheSettings>()?.off, conditions.is_empty()))
    });
    let text = match caches.collect::<Vec<_>>()[..] {
        [] => return None,
        [(true, true)] => "cache",
        [(false, true)] => "cache off",
        ref all if all.iter().any(|(is_on, _)| *is_on) => "cache for some requests",
        _ => "cache off for some requests",
    };
    Some(json!({ "kind": "cache", "text": text, "warns": false }))
}

fn figures(requests: &CacheRequests, seconds: f64) -> Value {
    let mut figures = json!({ "requestsPerSecond": rate(requests.total(), seconds) });
    if requests.total() > 0 {
        let entry = |result: CacheResult| {
            (result.as_str().to_owned(), part(requests.with(result), requests).into())
        };
        figures["results"] = CacheResult::ALL.into_iter().map(entry).collect::<Map<_, _>>().into();
        figures["hitShare"] = part(requests.reused(), requests).into();
        figures["staleOnErrorShare"] = part(requests.hidden_failures, requests).into();
    }
    figures
}

fn part(count: u64, requests: &CacheRequests) -> f64 {
    rounded(share(count, requests.total()).min(1.0), 1e5)
}

#[cfg(test)]
mod tests {
    use tradewind_rules::wire::document::rule_data_from_json;

    use super::*;

    #[test]
    fn the_label_says_whether_a_rule_caches_all_requests() {
        let when = json!([{ "path": { "prefix": "/a" } }]);
        for (filters, text) in [
            (json!([]), None),
            (json!([{ "cache": {} }]), Some("cache")),
            (json!([{ "cache": { "off": true } }]), Some("cache off")),
            (json!([{ "cache": {}, "when": when }]), Some("cache for some requests")),
        ] {
            let data = json!({ "filters": filters, "targets": [{ "url": "http://127.0.0.1:1" }] });
            let rule = rule_data_from_json("a", &data).unwrap_or_else(|it| panic!("{it}")).rule;
            assert_eq!(label(&rule).as_ref().and_then(|label| label["text"].as_str()), text);
        }
    }
}
