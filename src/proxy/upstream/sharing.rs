//! Decides which requests may share an HTTP/2 connection to a target, so that one client cannot
//! make the target close a connection that others use.
//!
//! A request gets an exclusive connection in two cases. Its head is larger than any that the target
//! has accepted, or the target has recently closed a connection with ENHANCE_YOUR_CALM. All traffic
//! threads share this state, which exists only for targets that have met one of these cases.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tradewind_model::lock::Locked;

use crate::upstream::head_size::HeadSize;

/// How many requests may try a large head at one target concurrently. Further ones wait, and
/// usually share a connection as soon as the target has accepted the first.
pub(crate) const MAX_HEAD_TRIALS: usize = 32;
/// How many exclusive connections a target has while sharing is suspended. Further requests share
/// connections. The limit exceeds Tomcat's 200 worker threads.
pub(crate) const MAX_EXCLUSIVE_CONNECTIONS: usize = 256;
/// How long sharing is suspended. Resuming it risks other clients' requests again, whereas a
/// suspension costs no more than HTTP/1.1 does.
pub(crate) const SUSPENSION: Duration = Duration::from_hours(1);

/// How a connection is used at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    Shared,
    /// One request has the connection, because sharing is suspended.
    Exclusive,
    /// One request has the connection, and the target may close it because of that request's head.
    HeadTrial,
}

/// The right to one exclusive connection, until it is dropped.
pub(crate) struct Reservation {
    pub(crate) usage: Usage,
    _permit: OwnedSemaphorePermit,
}

/// What one target has shown about sharing its connections.
#[derive(Debug)]
pub(crate) struct Sharing {
    accepted_head: Mutex<HeadSize>,
    head_trials: Arc<Semaphore>,
    created: Instant,
    /// The end of the suspension, in milliseconds since `created`.
    suspended_until_ms: AtomicU64,
    exclusive_connections: Arc<Semaphore>,
}

impl Sharing {
    /// Whether the target is known to accept a head of this size.
    pub(crate) fn accepts(&self, head: HeadSize) -> bool {
        self.accepted_head.locked().covers(head)
    }

    pub(crate) fn record_accepted(&self, head: HeadSize) {
        let mut accepted = self.accepted_head.locked();
        *accepted = accepted.raised_by(head);
    }

    /// Forgets the accepted heads, because the target may have lower limits now.
    pub(crate) fn forget_accepted(&self) {
        *self.accepted_head.locked() = HeadSize::ORDINARY;
    }

    /// Waits for the right to try a large head. Returns `None` if the target has accepted such a
    /// head meanwhile.
    pub(crate) async fn reserve_trial(&self, head: HeadSize) -> Option<Reservation> {
        let permit = self.head_trials.clone().acquire_owned().await.ok()?;
        let reservation = Reservation { usage: Usage::HeadTrial, _permit: permit };
        (!self.accepts(head)).then_some(reservation)
    }

    /// Suspends sharing for `SUSPENSION` from now. Returns false if it was already suspended.
    pub(crate) fn suspend(&self) -> bool {
        let now_ms = self.age_ms();
        self.suspended_until_ms.swap(now_ms + SUSPENSION.as_millis() as u64, Relaxed) <= now_ms
    }

    /// Returns the right to an exclusive connection, if sharing is suspended and the limit of such
    /// connections is not reached.
    pub(crate) fn reserve_if_suspended(&self) -> Option<Reservation> {
        if self.suspended_until_ms.load(Relaxed) <= self.age_ms() {
            return None;
        }

        let permit = self.exclusive_connections.clone().try_acquire_owned().ok()?;
        Some(Reservation { usage: Usage::Exclusive, _permit: permit })
    }

    fn age_ms(&self) -> u64 {
        self.created.elapsed().as_millis() as u64
    }
}

impl Default for Sharing {
    fn default() -> Sharing {
        Sharing {
            accepted_head: Mutex::new(HeadSize::ORDINARY),
            head_trials: Arc::new(Semaphore::new(MAX_HEAD_TRIALS)),
            created: Instant::now(),
            suspended_until_ms: AtomicU64::new(0),
            exclusive_connections: Arc::new(Semaphore::new(MAX_EXCLUSIVE_CONNECTIONS)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connection_sharing_resumes_after_suspension() {
        let sharing = Sharing::default();
        assert!(sharing.reserve_if_suspended().is_none());

        assert!(sharing.suspend());
        assert!(!sharing.suspend(), "it is already suspended");
        tokio::time::advance(SUSPENSION - Duration::from_secs(1)).await;
        assert!(sharing.reserve_if_suspended().is_some());

        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(sharing.reserve_if_suspended().is_none());
    }
}
