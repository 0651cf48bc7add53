//! The requests that a rule has delegated to internal rules, through `dispatch` or `replay`.
//!
//! Metrics and problems attribute such a request to the internal rule, so that a dead cell pages
//! once and under its own name. The first rule's stats and rollouts must still show how it ended.

use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tradewind_model::lock::Locked;
use tradewind_model::reports::outcome_counts::{
    DelegatedTraffic, ObservedTraffic, Outcomes, Symptom,
};

use super::exchanges::Exchanges;

/// The outcomes and latencies of the finished requests that one rule has delegated.
#[derive(Debug, Default)]
pub struct DelegatedRequests {
    requests: AtomicU64,
    /// The counts at the last summary.
    summarized: Mutex<DelegatedTraffic>,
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
        let outcomes = self.outcomes();
        let mut own = ObservedTraffic { outcomes, ..ObservedTraffic::default() };
        own.stats.requests = outcomes.answered();
        self.exchanges.add_to(&mut own.stats);
        traffic.add(&own);
    }

    /// The requests since the last call, if there were any.
    pub fn take(&self) -> Option<Box<DelegatedTraffic>> {
        let all =
            DelegatedTraffic { outcomes: self.outcomes(), latencies: self.exchanges.latencies() };
        let before = std::mem::replace(&mut *self.summarized.locked(), all);

        (all != before).then(|| {
            Box::new(DelegatedTraffic {
                outcomes: all.outcomes.since(&before.outcomes),
                latencies: all.latencies.since(&before.latencies),
            })
        })
    }

    fn outcomes(&self) -> Outcomes {
        Outcomes {
            requests: self.requests.load(Relaxed),
            symptoms: self.symptoms.each_ref().map(|count| count.load(Relaxed)),
        }
    }
}
