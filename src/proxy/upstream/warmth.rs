//! What a node's threads know about the open connections to one distant address.
//!
//! `pool::takeover` uses it to find another thread's idle connection, and `forward::connect::spare`
//! to keep one open. Near addresses have no such state.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tokio::time::Instant;
use tradewind_model::lock::Locked;

use crate::upstream::idle_limit::IdleLimit;

/// The precision of the time of the last request. It limits the writes to memory that all threads
/// read.
const PRECISION_MS: u64 = 100;

#[derive(Debug)]
pub(crate) struct Warmth {
    /// The hash of an endpoint, and the number of a thread that may have an idle connection to it.
    holders: Mutex<Vec<(u64, usize)>>,
    created: Instant,
    /// The last request that would have benefited from a spare, in milliseconds since `created`.
    last_request_ms: AtomicU64,
    /// For how many milliseconds a spare would be usable, or 0 if the address must have none.
    spare_lifetime_ms: AtomicU64,
    /// Whether a task keeps a spare.
    is_kept: AtomicBool,
    /// Whether the target has last closed an idle HTTP/2 connection within seconds.
    pub(crate) closes_http2_early: AtomicBool,
    /// How long the target waits for the first request of a connection.
    pub(super) first_request_limit: IdleLimit,
}

impl Warmth {
    pub(super) fn add_holder(&self, endpoint: u64, thread: usize) {
        self.holders.locked().push((endpoint, thread));
    }

    pub(super) fn remove_holder(&self, endpoint: u64, thread: usize) {
        self.holders.locked().retain(|holder| *holder != (endpoint, thread));
    }

    /// The threads other than `own` that may have an idle connection, the most recent one first.
    pub(super) fn other_holders(&self, endpoint: u64, own: usize) -> Vec<usize> {
        let holders = self.holders.locked();
        let others =
            holders.iter().rev().filter(|(hash, thread)| *hash == endpoint && *thread != own);
        others.map(|(_, thread)| *thread).collect()
    }

    /// Records a request, and for how long its response allows a spare to be used.
    pub(crate) fn note_request(&self, spare_lifetime: Option<Duration>) {
        let now_ms = self.created.elapsed().as_millis() as u64;
        let lifetime_ms = spare_lifetime.map_or(0, |it| it.as_millis() as u64);
        for (cell, value) in
            [(&self.last_request_ms, now_ms), (&self.spare_lifetime_ms, lifetime_ms)]
        {
            if cell.load(Relaxed).abs_diff(value) >= PRECISION_MS {
                cell.store(value, Relaxed);
            }
        }
    }

    /// The time since the last `note_request`.
    pub(crate) fn quiet_time(&self) -> Duration {
        self.created
            .elapsed()
            .saturating_sub(Duration::from_millis(self.last_request_ms.load(Relaxed)))
    }

    pub(crate) fn spare_lifetime(&self) -> Duration {
        Duration::from_millis(self.spare_lifetime_ms.load(Relaxed))
    }

    /// Makes the caller the one task that keeps a spare. Returns false if there is another.
    pub(crate) fn begin_keeping(&self) -> bool {
        !self.is_kept.load(Relaxed) && !self.is_kept.swap(true, Relaxed)
    }

    pub(crate) fn end_keeping(&self) {
        self.is_kept.store(false, Relaxed);
    }
}

impl Default for Warmth {
    fn default() -> Warmth {
        Warmth {
            holders: Mutex::default(),
            created: Instant::now(),
            last_request_ms: AtomicU64::new(0),
            spare_lifetime_ms: AtomicU64::new(0),
            is_kept: AtomicBool::new(false),
            closes_http2_early: AtomicBool::new(false),
            first_request_limit: IdleLimit::default(),
        }
    }
}
