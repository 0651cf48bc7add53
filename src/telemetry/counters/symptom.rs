//! Counts the unsuccessful requests of one rule. A successful request only writes here if it is
//! sampled.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU64};

use tradewind_model::lock::Locked;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::outcome_counts::{Outcomes, Symptom};

use crate::metric_text;

/// The most stored samples of one rule. A limit is needed because long requests may still add
/// samples when nothing collects them any more.
const MAX_SAMPLES: usize = 1_000;

/// A rule's unsuccessful requests by symptom, and its sampled requests.
#[derive(Debug, Default)]
pub struct SymptomCounters {
    counts: [AtomicU64; Symptom::ALL.len()],
    summarized: Mutex<Outcomes>,
    rejected_with: AtomicU16,
    /// The rejections since the last `take_rejections`, by target index.
    rejected_at: Mutex<BTreeMap<usize, u64>>,
    /// The number of further requests to sample.
    wanted_samples: AtomicU16,
    /// The sampled requests that have ended.
    samples: Mutex<Vec<RequestSample>>,
}

impl SymptomCounters {
    /// Counts a request that has ended.
    pub fn count(&self, symptom: Symptom, status: u16) {
        self.counts[symptom as usize].fetch_add(1, Relaxed);
        if symptom == Symptom::Rejected {
            self.rejected_with.store(if status >= 400 { status } else { 0 }, Relaxed);
        }
    }

    /// Notes which of several targets has rejected a request.
    pub fn rejected_at(&self, index: usize) {
        *self.rejected_at.locked().entry(index).or_default() += 1;
    }

    /// The status of the last rejection, and the rejections by target since the last call.
    pub fn take_rejections(&self) -> (u16, BTreeMap<usize, u64>) {
        (self.rejected_with.load(Relaxed), std::mem::take(&mut self.rejected_at.locked()))
    }

    /// Whether a request that begins now is sampled.
    #[inline]
    pub(crate) fn claims_sample(&self) -> bool {
        self.wanted_samples.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Adds a sampled request that has ended.
    pub fn add_sample(&self, sample: RequestSample) {
        let mut samples = self.samples.locked();
        if samples.len() < MAX_SAMPLES {
            samples.push(sample);
        }
    }

    /// Returns the samples since the last call, and starts sampling the next `wanted` requests.
    pub fn take_samples(&self, wanted: u16) -> Vec<RequestSample> {
        self.wanted_samples.store(wanted, Relaxed);
        std::mem::take(&mut self.samples.locked())
    }

    /// Returns the counts so far. The field `requests` includes only requests without a response.
    pub(crate) fn read(&self) -> Outcomes {
        let read = Outcomes {
            requests: 0,
            symptoms: self.counts.each_ref().map(|count| count.load(Relaxed)),
        };
        Outcomes { requests: read.unanswered(), ..read }
    }

    /// Returns the counts since the last call. The field `requests` includes only requests without
    /// a response.
    pub(crate) fn take(&self) -> Outcomes {
        let now = self.read();
        now.since(&std::mem::replace(&mut self.summarized.locked(), now))
    }
}

/// Writes the series of one rule, for counts in the order of `Symptom`.
pub(crate) fn write(name: &str, rule: &str, counts: &[u64], out: &mut String) {
    for (symptom, count) in
        Symptom::UNSUCCESSFUL.iter().zip(counts).filter(|(_, count)| **count > 0)
    {
        metric_text::sample(name, &[("rule", rule), ("outcome", symptom.as_str())], count, out);
    }
}
