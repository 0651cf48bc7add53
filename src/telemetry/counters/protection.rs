//! Counters that are needed only by sites, and by rules with rate limits. Each traffic summary
//! resets them.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU64};

use tradewind_model::reports::clients::{ClientSample, EMPTY_SLOT, SAMPLE_SLOTS};
use tradewind_model::reports::refusal::SiteRequests;

/// The requests that a site has applied to since the last summary.
#[derive(Debug, Default)]
pub struct SiteCounters {
    answered: AtomicU64,
    failed: AtomicU64,
    refused: AtomicU64,
}

/// The clients that the rate limits of a rule have checked since the last summary.
#[derive(Debug)]
pub struct LimitedClients([AtomicU16; SAMPLE_SLOTS]);

impl SiteCounters {
    /// Counts a request whose response has begun.
    pub fn count(&self, has_failed: bool, is_refused: bool) {
        self.answered.fetch_add(1, Relaxed);
        if has_failed {
            self.failed.fetch_add(1, Relaxed);
        }
        if is_refused {
            self.refused.fetch_add(1, Relaxed);
        }
    }

    /// The requests since the last call.
    pub(crate) fn take(&self) -> SiteRequests {
        SiteRequests {
            refused: self.refused.swap(0, Relaxed),
            failed: self.failed.swap(0, Relaxed),
            answered: self.answered.swap(0, Relaxed),
        }
    }
}

impl LimitedClients {
    /// Adds a client to the sample, given as the result of `ClientSample::entry`. The slot is
    /// written only if it changes, which is rare, so the threads do not compete for its cache line.
    pub fn insert(&self, (slot, value): (usize, u16)) {
        if value < self.0[slot].load(Relaxed) {
            self.0[slot].fetch_min(value, Relaxed);
        }
    }

    /// The clients since the last call.
    pub(crate) fn take(&self) -> ClientSample {
        ClientSample(self.0.each_ref().map(|slot| slot.swap(EMPTY_SLOT, Relaxed)))
    }
}

impl Default for LimitedClients {
    fn default() -> LimitedClients {
        LimitedClients(std::array::from_fn(|_| AtomicU16::new(EMPTY_SLOT)))
    }
}
