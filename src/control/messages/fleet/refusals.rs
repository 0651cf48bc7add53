//! The keys of the fleet document that cover refusals, status classes and the traffic of sites.

use std::cmp::Reverse;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::refusal::StatusClasses;
use tradewind_monitor::refusals::stats::{RefusalStep, RefusalSums, RefusedShare};
use tradewind_monitor::traffic::window::STEP;

use super::document::FleetDocument;
use super::document::traffic::{History, Refusal, TrafficStats};
use super::stats::{is_failing, rate, rounded, rounded_share};

const REASONS_MAX: usize = 50;

/// The causes of refusals that are normal on any public site, such as the 401 before a sign-in and
/// the requests of scanners.
const USUAL_CAUSES: [&str; 3] = ["no_credentials", "no_rule", "bad_request"];
/// The share of requests with unusual refusals at which the dashboard's headline becomes a warning.
const WARNING_SHARE: f64 = 0.5;
/// The share of refused requests, whatever the cause, at which the dashboard's headline stops being
/// green.
const NEARLY_ALL_SHARE: f64 = 0.95;

/// Chooses the colour of the dashboard's headline from the traffic alone, ignoring the fleet's
/// problems.
pub(super) fn traffic_tone(document: &FleetDocument) -> &'static str {
    let requests = document.traffic.requests_per_second.unwrap_or_default();
    let unusual = document.refusals.iter().filter(|it| !USUAL_CAUSES.contains(&it.cause.as_str()));
    let unusual: f64 = unusual.map(|it| it.requests_per_second).sum();

    if requests > 0.0 && unusual >= requests * WARNING_SHARE {
        "warn"
    } else if requests <= 0.0 || document.traffic.refused_share >= Some(NEARLY_ALL_SHARE) {
        "idle"
    } else {
        "good"
    }
}

/// Adds `refusedShare` to stats that have a `failedShare`, if refusals were reported.
pub(super) fn add_share(stats: &mut TrafficStats, counts: Option<&RefusedShare>) {
    let share = counts.and_then(|counts| counts.share());
    if stats.failed_share.is_some() {
        stats.refused_share = share.map(|share| rounded(share, 1e5));
    }
}

/// The stats of the requests that a site applied to; none if no node has reported any.
pub(super) fn site_stats(sums: &RefusalSums, site: &RuleId, seconds: f64) -> Option<TrafficStats> {
    let requests = sums.sites.get(site).filter(|requests| requests.answered > 0)?;
    let part = |count| rounded_share(count, requests.answered);
    Some(TrafficStats {
        requests_per_second: Some(rate(requests.answered, seconds)),
        failed_share: Some(part(requests.failed)),
        failing: is_failing(requests.failed, requests.answered),
        refused_share: Some(part(requests.refused)),
        ..TrafficStats::default()
    })
}

/// The list `refusals`, the most frequent reason first.
pub(super) fn reasons(sums: &RefusalSums, seconds: f64) -> Vec<Refusal> {
    let mut reasons: Vec<_> = sums.reasons.iter().collect();
    reasons.sort_by_key(|(_, requests)| Reverse(**requests));
    let listed = reasons.into_iter().take(REASONS_MAX).map(|(reason, requests)| Refusal {
        cause: reason.cause.as_str().to_owned(),
        rule: reason.by.as_ref().map(RuleId::to_string),
        requests_per_second: rate(*requests, seconds),
    });
    listed.collect()
}

/// Adds `refusedShare` and `byStatus` to the history, if refusals were reported.
pub(super) fn add_history(history: &mut History, hour: &[Option<&RefusalStep>]) {
    if hour.iter().all(Option::is_none) {
        return;
    }

    let series = |value: &dyn Fn(&RefusalStep) -> Option<f64>| -> Vec<Option<f64>> {
        hour.iter().map(|step| step.and_then(value)).collect()
    };
    history.refused_share = Some(series(&|step| step.total.share().map(|it| rounded(it, 1e5))));
    for (class, name) in StatusClasses::NAMES.into_iter().enumerate() {
        let rates = series(&|step| Some(rate(step.by_status.0[class], STEP.as_secs_f64())));
        history.by_status.get_or_insert_default().insert(name.to_owned(), rates);
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[test]
    fn headline_is_not_green_when_most_clients_are_refused() {
        for (cause, refused, wanted) in [
            ("access", 49.0, "good"),
            ("access", 50.0, "warn"),
            ("no_credentials", 94.0, "good"),
            ("no_credentials", 95.0, "idle"),
            ("no_rule", 94.0, "good"),
        ] {
            let document = json!({
                "traffic": { "requestsPerSecond": 100.0, "refusedShare": refused / 100.0 },
                "refusals": [{ "cause": cause, "requestsPerSecond": refused }],
            });
            let document = FleetDocument::deserialize(document).unwrap();

            assert_eq!(traffic_tone(&document), wanted, "{refused} % for {cause}");
        }
    }
}
