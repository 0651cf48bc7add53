//! Counts the requests that a node refuses, for its metrics and its traffic summaries.
//!
//! Each traffic thread counts in its own table, so a flood of refusals causes no contention between
//! threads. Readers move these counts into the node's totals. Only refused requests reach this
//! module.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::refusal::{RefusalCause, RefusalReason, Refusals};
use tradewind_platform::auth_failure::AuthFailure;

use crate::metric_text;

/// The most entries in a `RefusalTable`. Further refusals are counted by their cause alone, without
/// their rule.
const ENTRIES_MAX: usize = 2_000;
/// The most series in `tradewind_refused_requests_total`. Further rules are counted together as
/// `_other`.
const SERIES_MAX: usize = 1_000;

/// Why a request was refused, for the access log. The rule or site that refused it is stored
/// separately, with the line's texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggedRefusal {
    pub cause: RefusalCause,
    /// The name of the filter that refused the request, as written in rules.
    pub filter: Option<&'static str>,
}

/// The refusals of one traffic thread that no reader has collected yet.
#[derive(Debug, Default)]
pub struct ThreadRefusals(Mutex<RefusalTable>);

/// The refusals of all threads.
#[derive(Debug, Default)]
pub(super) struct NodeRefusals {
    since_summary: RefusalTable,
    since_start: BTreeMap<RefusalReason, u64>,
}

#[derive(Debug, Default)]
struct RefusalTable {
    /// The number of refused requests and their clients, by matched rule and reason.
    counts: BTreeMap<(Option<RuleId>, RefusalReason), (u64, ClientSet)>,
    /// The last authentication failure of each rule.
    auth_failures: BTreeMap<RuleId, AuthFailure>,
}

impl ThreadRefusals {
    /// Counts a refused request for a rule.
    pub fn count(
        &self,
        rule: Option<RuleId>,
        reason: RefusalReason,
        client: ClientSet,
        auth_failure: Option<AuthFailure>,
    ) {
        let mut table = self.table();
        if let (Some(rule), Some(failure)) = (&rule, auth_failure)
            && reason.cause == RefusalCause::Authentication
        {
            table.auth_failures.insert(rule.clone(), failure);
        }

        table.add(rule, reason, 1, client);
    }

    fn table(&self) -> MutexGuard<'_, RefusalTable> {
        self.0.locked()
    }
}

impl NodeRefusals {
    /// Moves a thread's counts into the node's totals.
    pub(super) fn collect(&mut self, thread: &ThreadRefusals) {
        let counted = std::mem::take(&mut *thread.table());
        self.since_summary.auth_failures.extend(counted.auth_failures);

        for ((rule, reason), (requests, clients)) in counted.counts {
            let mut series = reason.clone();
            if self.since_start.len() >= SERIES_MAX && !self.since_start.contains_key(&series) {
                series.by = None;
            }
            *self.since_start.entry(series).or_default() += requests;
            self.since_summary.add(rule, reason, requests, clients);
        }
    }

    /// The refusals since the last call, each with the rule that the requests were for.
    pub(super) fn take(&mut self) -> Vec<(Option<RuleId>, Refusals)> {
        let entries = std::mem::take(&mut self.since_summary.counts).into_iter();
        let refusals = entries.map(|((rule, reason), (requests, clients))| {
            (rule, Refusals { reason, requests, clients })
        });
        refusals.collect()
    }

    /// The rules that have refused credentials since the last call, each with the last reason.
    pub(super) fn take_auth_failures(&mut self) -> Vec<(RuleId, String)> {
        let failures = std::mem::take(&mut self.since_summary.auth_failures).into_iter();
        failures.map(|(rule, failure)| (rule, failure.as_str().to_owned())).collect()
    }

    /// Removes the series of a deleted rule or site.
    pub(super) fn forget(&mut self, id: &RuleId) {
        for cause in RefusalCause::ALL {
            self.since_start.remove(&RefusalReason { cause, by: Some(id.clone()) });
        }
    }

    /// Writes the counts as Prometheus text.
    pub(super) fn write(&self, out: &mut String) {
        let counts = self.since_start.iter().map(|(RefusalReason { cause, by }, count)| {
            let unnamed = if cause.needs_rule() { "_other" } else { "_none" };
            let rule = by.as_ref().map_or(unnamed, RuleId::as_str);
            ([("rule", rule), ("cause", cause.as_str())], count)
        });
        let help = "Requests refused by the node, by rule or site.";
        metric_text::samples("tradewind_refused_requests_total", "counter", help, counts, out);
    }
}

impl RefusalTable {
    fn add(
        &mut self,
        rule: Option<RuleId>,
        reason: RefusalReason,
        requests: u64,
        clients: ClientSet,
    ) {
        let mut key = (rule, reason);
        if self.counts.len() >= ENTRIES_MAX && !self.counts.contains_key(&key) {
            key = (None, RefusalReason { cause: key.1.cause, by: None });
        }

        let (count, known_clients) = self.counts.entry(key).or_default();
        *count += requests;
        known_clients.merge(clients);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_auth_failure_reason_is_reported_once() {
        let (thread, mut node) = (ThreadRefusals::default(), NodeRefusals::default());
        let rule = RuleId::parse("shop");
        for (cause, failure) in [
            (RefusalCause::Authentication, AuthFailure::CertificateExpired),
            (RefusalCause::NoCredentials, AuthFailure::NoCredentials),
        ] {
            let reason = RefusalReason { cause, by: rule.clone() };
            thread.count(rule.clone(), reason, ClientSet::default(), Some(failure));
        }
        node.collect(&thread);
        assert_eq!(node.take().len(), 2);
        assert_eq!(node.take_auth_failures(), [(rule.unwrap(), "certificate_expired".to_owned())]);
        assert_eq!(node.take_auth_failures(), []);
    }

    #[test]
    fn refusal_metrics_cap_cardinality_without_losing_counts() {
        let (thread, mut node) = (ThreadRefusals::default(), NodeRefusals::default());
        let id = |number: usize| RuleId::parse(&format!("r{number:04}"));
        for number in 0..3_000 {
            let reason = RefusalReason { cause: RefusalCause::Access, by: id(number) };
            thread.count(id(number), reason, ClientSet::default(), None);
        }
        node.collect(&thread);
        let taken = node.take();
        assert_eq!(taken.len(), ENTRIES_MAX);
        assert_eq!(taken.iter().map(|(_, one)| one.requests).sum::<u64>(), 3_000);
        assert!(node.take().is_empty(), "a refusal is in one summary only");

        node.forget(&id(0).unwrap());
        let mut shown = String::new();
        node.write(&mut shown);
        assert!(shown.contains("{rule=\"r0001\",cause=\"access\"} 1\n"), "{shown}");
        assert!(shown.contains("{rule=\"_other\",cause=\"access\"} 2001\n"), "{shown}");
        assert!(!shown.contains("r0000"));
    }
}
