//! The keys of the fleet document that cover refusals, status classes and the traffic of sites.

use std::cmp::Reverse;

use serde_json::{Map, Value, json};
use tradewind_engine::refusals::figures::{RefusalStep, RefusalSums, RefusedShare};
use tradewind_engine::traffic::fleet_traffic::STEP;
use tradewind_model::ids::RuleId;
use tradewind_model::refusal::StatusClasses;
use tradewind_model::traffic::share;

use super::fleet_figures::{rate, rounded};

/// Reasons that are listed.
const REASONS_MAX: usize = 50;

/// Adds `refusedShare` to figures that have a `failedShare`, unless only older nodes have reported.
pub(super) fn add_share(figures: &mut Map<String, Value>, counts: Option<&RefusedShare>) {
    let share = counts.and_then(|counts| counts.share());
    if let Some(share) = share.filter(|_| figures.contains_key("failedShare")) {
        figures.insert("refusedShare".to_owned(), rounded(share, 1e5).into());
    }
}

/// The figures of the requests that a site applied to; none if no node has reported any.
pub(super) fn site_figures(
    sums: &RefusalSums,
    site: &RuleId,
    seconds: f64,
) -> Option<Map<String, Value>> {
    let requests = sums.sites.get(site).filter(|requests| requests.answered > 0)?;
    let part = |count| rounded(share(count, requests.answered).min(1.0), 1e5);
    let figures = [
        ("requestsPerSecond", rate(requests.answered, seconds)),
        ("failedShare", part(requests.failed)),
        ("refusedShare", part(requests.refused)),
    ];
    Some(figures.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect())
}

/// The list `refusals`, the most frequent reason first.
pub(super) fn reasons(sums: &RefusalSums, seconds: f64) -> Vec<Value> {
    let mut reasons: Vec<_> = sums.reasons.iter().collect();
    reasons.sort_by_key(|(_, requests)| Reverse(**requests));
    let listed = reasons.into_iter().take(REASONS_MAX).map(|(reason, requests)| {
        let per_second = rate(*requests, seconds);
        let mut entry = json!({ "cause": reason.cause.as_str(), "requestsPerSecond": per_second });
        if let Some(rule) = &reason.by {
            entry["rule"] = rule.as_str().into();
        }
        entry
    });
    listed.collect()
}

/// Adds `refusedShare` and `byStatus` to the history, unless only older nodes have reported.
pub(super) fn add_history(history: &mut Value, hour: &[Option<&RefusalStep>]) {
    if hour.iter().all(Option::is_none) {
        return;
    }
    let series = |value: &dyn Fn(&RefusalStep) -> Option<f64>| -> Value {
        hour.iter().map(|step| step.and_then(value)).collect()
    };
    history["refusedShare"] = series(&|step| step.total.share().map(|share| rounded(share, 1e5)));
    for (class, name) in StatusClasses::NAMES.into_iter().enumerate() {
        history["byStatus"][name] =
            series(&|step| Some(rate(step.by_status.0[class], STEP.as_secs_f64())));
    }
}
