//! The part of a traffic summary that covers refusals, status classes and sites.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::refusal::{
    RefusalReason, RefusalSummary, Refusals, RuleRefusals, SiteRequests, StatusClasses,
};
use tradewind_model::reports::traffic::Requests;
use tradewind_platform::telemetry::request_metrics::RequestMetrics;
use tradewind_proxy::routes::active::ActiveRoute;

/// For this long after a refusal, a rule is listed whenever it has requests. Otherwise the
/// orchestrator would see the refusals of a quiet rule, but not the requests that it serves.
const LISTED_FOR: Duration = Duration::from_secs(600);
/// Rules that are remembered for that.
const REMEMBERED_MAX: usize = 1_000;
/// Entries of each list; fewer fit into a message.
const LISTED_MAX: usize = 64;

/// Makes that part of each summary.
#[derive(Default)]
pub(super) struct RefusalSummarizer {
    by_status: StatusClasses,
    last_refusal: BTreeMap<RuleId, Moment>,
}

impl RefusalSummarizer {
    /// What happened since the last summary. `busy` has all rules with requests in that time, and
    /// `sites` all sites that applied to requests.
    pub(super) fn summarize(
        &mut self,
        metrics: &RequestMetrics,
        busy: &[(Requests, &Arc<ActiveRoute>)],
        mut sites: Vec<(RuleId, SiteRequests)>,
        now: Moment,
    ) -> RefusalSummary {
        let refusals = metrics.take_refusals();
        let by_status = metrics.by_status();
        let has_more_sites = sites.len() > LISTED_MAX;
        sites.sort_by_key(|(_, requests)| Reverse(requests.answered));
        sites.truncate(LISTED_MAX);
        RefusalSummary {
            refused: refusals.iter().map(|(_, one)| one.requests).sum(),
            by_status: by_status.since(std::mem::replace(&mut self.by_status, by_status)),
            causes: by_reason(&refusals),
            rules: self.by_rule(refusals, busy, now),
            sites,
            has_more_sites,
        }
    }

    fn by_rule(
        &mut self,
        refusals: Vec<(Option<RuleId>, Refusals)>,
        busy: &[(Requests, &Arc<ActiveRoute>)],
        now: Moment,
    ) -> Vec<RuleRefusals> {
        let mut rules: BTreeMap<RuleId, RuleRefusals> = BTreeMap::new();
        for (rule, refusals) in refusals {
            let Some(rule) = rule else { continue };
            let entry = rules.entry(rule.clone()).or_insert_with(|| RuleRefusals::new(rule));
            entry.causes.push(refusals);
        }
        self.last_refusal.retain(|_, last| now.since(*last) < LISTED_FOR);
        for rule in rules.keys() {
            if self.last_refusal.len() < REMEMBERED_MAX || self.last_refusal.contains_key(rule) {
                self.last_refusal.insert(rule.clone(), now);
            }
        }
        for (requests, route) in busy.iter().filter(|(requests, _)| requests.answered > 0) {
            let id = &route.id;
            let limited = route.payload.stats.counters.take_limited_clients();
            if limited.clients() > 0 || rules.contains_key(id) || self.last_refusal.contains_key(id)
            {
                let rule = rules.entry(id.clone()).or_insert_with(|| RuleRefusals::new(id.clone()));
                rule.answered = requests.answered;
                rule.limited = limited;
            }
        }
        let mut rules: Vec<RuleRefusals> = rules.into_values().collect();
        rules.sort_by_key(|rule| {
            Reverse((rule.refused(), self.last_refusal.get(&rule.rule).copied()))
        });
        rules.truncate(LISTED_MAX);
        for rule in &mut rules {
            rule.causes.sort_by_key(|one| Reverse(one.requests));
        }
        rules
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
