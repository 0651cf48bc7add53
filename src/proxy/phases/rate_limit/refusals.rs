//! Counts the requests that rate limits refuse: by client for traffic summaries, by rule for metrics.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::traffic::RefusedClient;
use tradewind_rules::filters::ActiveLimit;
use tradewind_telemetry::metric_text;

#[derive(Debug, Default)]
pub(super) struct LimitRefusals {
    /// The most frequently refused clients since the last traffic summary.
    clients: Vec<RefusedClient>,
    /// The total refusals by rule and by whether the limit is a dry run. Rules beyond `SERIES_MAX`
    /// are counted under `None`.
    rules: BTreeMap<(Option<RuleId>, bool), u64>,
}

impl LimitRefusals {
    /// Counts a refused request. `client` is the client's name as reports show it.
    pub(super) fn count(&mut self, limit: &ActiveLimit, client: &str) {
        let mut series = (Some(limit.rule.clone()), limit.is_dry_run);
        if self.rules.len() >= SERIES_MAX && !self.rules.contains_key(&series) {
            series.0 = None;
        }
        *self.rules.entry(series).or_default() += 1;

        self.count_client(&limit.rule, &limit.text, limit.is_dry_run, client);
    }

    /// Counts a refused request only for the traffic summary.
    pub(super) fn count_client(
        &mut self,
        rule: &RuleId,
        limit: &str,
        is_dry_run: bool,
        client: &str,
    ) {
        let is_same = |one: &&mut RefusedClient| {
            one.client == client && one.limit == limit && one.rule == *rule
        };
        if let Some(known) = self.clients.iter_mut().find(is_same) {
            known.requests += 1;
            return;
        }

        let new = RefusedClient {
            rule: rule.clone(),
            limit: limit.to_owned(),
            client: client.to_owned(),
            requests: 1,
            is_dry_run,
        };
        if self.clients.len() < CLIENTS_MAX {
            self.clients.push(new);
        } else if let Some(least) = self.clients.iter_mut().min_by_key(|one| one.requests) {
            // Replace the client with the lowest count, and inherit that count. If it started at 1,
            // even a frequently refused client would be the next to be replaced.
            *least = RefusedClient { requests: least.requests + 1, ..new };
        }
    }

    /// The clients that were refused since the last call, the most frequent first.
    pub(super) fn take_clients(&mut self) -> Vec<RefusedClient> {
        let mut clients = std::mem::take(&mut self.clients);
        clients.sort_by_key(|one| std::cmp::Reverse(one.requests));
        clients
    }

    /// Writes the counts by rule as Prometheus text.
    pub(super) fn write_metrics(&self, out: &mut String) {
        let counts = self.rules.iter().map(|((rule, is_dry_run), count)| {
            let rule = rule.as_ref().map_or("_other", RuleId::as_str);
            let dry_run = if *is_dry_run { "true" } else { "false" };
            ([("rule", rule), ("dry_run", dry_run)], count)
        });
        let help =
            "Requests refused by a rate limit of this rule or site, including dry-run refusals.";
        metric_text::samples("tradewind_rate_limited_requests_total", "counter", help, counts, out);
    }
}

/// The maximum number of clients that are tracked between two summaries.
const CLIENTS_MAX: usize = 32;
/// The maximum number of metric series. Further rules are counted together.
const SERIES_MAX: usize = 1_000;
