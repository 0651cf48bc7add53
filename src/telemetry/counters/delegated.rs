//! The requests that a rule has delegated to internal rules, through `dispatch` or `replay`.
//!
//! Metrics and problems attribute such a request to the internal rule, so that a dead cell pages
//! once and under its own name. A rollout of the first rule must still see how it ended.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::reports::outcome_counts::{ObservedTraffic, Outcomes, Symptom};

use super::exchanges::Exchanges;

/// The outcomes and latencies of the finished requests that one rule has delegated.
#[derive(Debug, Default)]
pub struct DelegatedRequests {
    requests: AtomicU64,
    /// The value of `requests` at the last summary.
    summarized: AtomicU64,
    symptoms: [AtomicU64; Symptom::ALL.len()],
    exchanges: Exchanges,
}

impl DelegatedRequests {
    /// Counts a request that has ended. `responded` is the time until its response head.
    pub fn add(&self, symptom: Option<Symptom>, responded: Option<Duration>, class: Option<usize>) {
        self.requests.fetch_add(1, Relaxed);
        if let Some(symptom) = symptom {
            self.symptoms[symptom as usize].fetch_add(1, Relaxed);
        }

        let Some(latency) = responded else { return };
        self.exchanges.responded(latency);
        if let Some(class) = class {
            self.exchanges.ended(class);
        }
    }

    /// Adds all requests so far to the traffic by which a rollout judges the rule.
    pub fn add_to(&self, traffic: &mut ObservedTraffic) {
        let outcomes = Outcomes {
            requests: self.requests.load(Relaxed),
            symptoms: self.symptoms.each_ref().map(|count| count.load(Relaxed)),
        };
        let mut own = ObservedTraffic { outcomes, ..ObservedTraffic::default() };
        own.stats.requests = outcomes.answered();
        self.exchanges.add_to(&mut own.stats);
        traffic.add(&own);
    }

    /// The number of requests since the last call. Only the task that builds summaries may call this.
    pub fn take_count(&self) -> u64 {
        let requests = self.requests.load(Relaxed);
        requests - self.summarized.swap(requests, Relaxed)
    }
}
