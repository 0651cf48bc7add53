//! The `PathHealth` of one target, shared by all threads. Requests take no lock while all paths
//! work.

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_balancer::path_health::{
    AffectedRequests, Blockage, ForwardingPath, PathAvailability, PathFailure, PathHealth,
};
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

/// Which paths reach one target.
#[derive(Debug, Default)]
pub struct TargetPaths {
    health: Mutex<PathHealth>,
    // Invariant: `update` keeps both flags consistent with `health`.
    has_failures: AtomicBool,
    avoids_direct: AtomicBool,
}

impl TargetPaths {
    /// Whether the last attempt failed at the relays, and so reveals nothing about the target.
    pub fn is_blocked(&self) -> bool {
        self.has_failures() && self.health.locked().blockage.is_some()
    }

    /// Whether all relays have recently refused the last attempt.
    pub fn is_refused(&self, now: Moment) -> bool {
        self.has_failures() && self.health.locked().is_refused(now)
    }

    /// Whether this path has lately failed to reach the target.
    pub fn fails(&self, path: ForwardingPath, now: Moment) -> bool {
        self.has_failures() && self.health.locked().fails(path, now)
    }

    /// Whether the direct path has failed, and has not passed a probe since.
    #[inline]
    pub(crate) fn avoids_direct(&self) -> bool {
        self.avoids_direct.load(Relaxed)
    }

    pub(crate) fn availability(
        &self,
        subject: AffectedRequests,
        path: ForwardingPath,
        now: Moment,
    ) -> PathAvailability {
        if !self.has_failures() {
            return PathAvailability::Clear;
        }
        self.health.locked().availability(subject, path, now)
    }

    pub(crate) fn avoided(&self, subject: AffectedRequests, now: Moment) -> Vec<ForwardingPath> {
        self.health.locked().avoided(subject, now)
    }

    /// Marks the direct path as avoided. Returns true if it was not avoided before, in which case
    /// the caller must start probing it.
    pub(crate) fn suspect_direct(&self, now: Moment) -> bool {
        self.update(|health| {
            let is_new = !health.avoids_direct();
            health.failed(
                AffectedRequests::Target,
                ForwardingPath::Direct,
                PathFailure::NoAnswer,
                now,
            );
            is_new
        })
    }

    /// Records that a request is using `relay`. If the relay has failed before, the request may
    /// serve as the trial of its recovery.
    pub(crate) fn begin_request(&self, relay: ForwardingPath, now: Moment) {
        if self.has_failures() {
            self.update(|health| health.begin_request(relay, now));
        }
    }

    /// Records why the last attempt failed at the relays, or `None` if it got past them.
    pub(crate) fn set_blockage(&self, blockage: Option<Blockage>) {
        if blockage.is_some() || self.has_failures() {
            self.update(|health| health.blockage = blockage);
        }
    }

    pub(super) fn has_failures(&self) -> bool {
        self.has_failures.load(Relaxed)
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut PathHealth) -> T) -> T {
        let mut health = self.health.locked();
        let result = change(&mut health);
        self.has_failures.store(!health.is_clear(), Relaxed);
        self.avoids_direct.store(health.avoids_direct(), Relaxed);
        result
    }
}
