//! The part of a traffic summary that covers refusals, status classes and sites.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::refusal::{
    RefusalReason, RefusalSummary, Refusals, RuleRefusals, SiteRequests, StatusClasses,
};
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::reports::traffic::Requests;
use tradewind_monitor::traffic::turns::Turns;
use tradewind_proxy::routes::active::ActiveRoute;
use tradewind_telemetry::request_metrics::RequestMetrics;

/// The most causes, and the most sites, in a summary. More would not fit into a message anyway.
const LISTED_MAX: usize = 64;

/// Builds the `RefusalSummary` of each traffic summary.
#[derive(Default)]
pub(super) struct RefusalSummarizer {
    by_status: StatusClasses,
}

impl RefusalSummarizer {
    /// Summarises the refusals since the last summary. `busy` holds all rules with requests in that
    /// time. The refusals of individual rules go to `turns`, where they wait for room in a summary.
    pub(super) fn summarize(
        &mut self,
        metrics: &RequestMetrics,
        busy: &[(Requests, &Arc<ActiveRoute>)],
        turns: &mut Turns,
        now: Moment,
    ) -> RefusalSummary {
        // Queue each rule's refusals, and then its rate-limited clients.
        let refusals = metrics.take_refusals();
        for (rule, one) in &refusals {
            let Some(rule) = rule else { continue };
            turns.add_refusals(
                rule,
                &RuleRefusals { causes: vec![one.clone()], ..RuleRefusals::default() },
                now,
            );
        }

        for (_, route) in busy {
            let limited = route.payload.stats.counters.take_limited_clients();
            if limited.clients() > 0 {
                turns.add_refusals(
                    &route.id,
                    &RuleRefusals { limited, ..RuleRefusals::default() },
                    now,
                );
            }
        }

        let by_status = metrics.by_status();
        RefusalSummary {
            refused: refusals.iter().map(|(_, one)| one.requests).sum(),
            by_status: by_status.since(std::mem::replace(&mut self.by_status, by_status)),
            causes: by_reason(&refusals),
            has_more_sites: false,
        }
    }
}

/// Lists the busiest of the sites that applied to requests.
pub(super) fn add_sites(mut sites: Vec<(RuleId, SiteRequests)>, summary: &mut TrafficSummary) {
    summary.refusals.get_or_insert_default().has_more_sites = sites.len() > LISTED_MAX;
    sites.sort_by_key(|(_, requests)| Reverse(requests.answered));
    for (id, requests) in sites.into_iter().take(LISTED_MAX) {
        summary.rule_mut(&id).site = Some(requests);
    }
}

/// Adds up the refusals of all rules, the most frequent reason first.
fn by_reason(refusals: &[(Option<RuleId>, Refusals)]) -> Vec<Refusals> {
    let mut sums: BTreeMap<&RefusalReason, Vec<Refusals>> = BTreeMap::new();
    for (_, one) in refusals {
        one.add_to(sums.entry(&one.reason).or_default());
    }

    let mut sums: Vec<Refusals> = sums.into_values().flatten().collect();
    sums.sort_by_key(|one| Reverse(one.requests));
    sums.truncate(LISTED_MAX);
    sums
}
