//! Whether a target works: for all rules, or for one rule that has had errors there.
//!
//! A target hangs when three requests are overdue and it has answered nothing since they began, or
//! when its `RequestSilence` shows a hang.
//!
//! When a stuck target is explored, its requests in progress are considered **lost**. They add no
//! load, and their results are ignored once the target has recovered.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use tradewind_model::moment::Moment;

use crate::estimate::errors::RecentErrors;
use crate::estimate::shared::SharedMoment;
use crate::estimate::silence::{RequestSilence, UnansweredCount};
use crate::state::departures::Departures;
use crate::state::ejection::{Ejection, EjectionState};

#[derive(Debug, Default)]
pub(crate) struct PassiveHealth {
    pub(crate) ejection: Ejection,
    /// The recent share of requests that failed or were refused, such as with a status 4xx.
    pub(crate) errors: RecentErrors,
    /// When a request last ended in an error.
    pub(crate) last_error: SharedMoment,
    /// Whether the last failure happened in the response body. If so, a good response head does not
    /// show that the target works.
    pub(crate) fails_late: AtomicBool,
    /// The requests that wait for a response head.
    in_flight: AtomicU32,
    /// How many of the requests in flight began before `restarted`.
    lost: AtomicU32,
    /// When the last request began.
    pub(crate) asked: SharedMoment,
    /// When the requests in flight were last written off as lost, such as for the exploration of a
    /// stuck target.
    pub(crate) restarted: SharedMoment,
    /// The start of the latest request that was answered within the usual time.
    pub(crate) worked: SharedMoment,
    /// When the last response head came, whatever its status.
    pub(crate) answered: SharedMoment,
    /// The requests that began since the last response head.
    unanswered: UnansweredCount<HANG_REQUESTS>,
    pub(crate) silence: RequestSilence,
    /// Until when the target is probably still working on an abandoned late request. Any response
    /// resets this.
    pub(crate) occupied: SharedMoment,
    /// When the target's last comparison probe began.
    pub(crate) compared: SharedMoment,
    pub(crate) lost_comparison: SharedMoment,
    /// For one rule: the clients that have left during a hang, although their paths used to be fast.
    pub(crate) departures: Departures,
    /// When a request for one of those paths was last sent to another target as a trial.
    pub(crate) diverted: SharedMoment,
    /// When another target first served one of those paths.
    pub(crate) served_elsewhere: SharedMoment,
    /// When the first request after `served_elsewhere` should have been answered.
    pub(crate) stuck_from: SharedMoment,
    /// For a host name: when the current run of failures began.
    pub(super) failing_since: SharedMoment,
    /// For a host name: how many replicas have failed in the current run of failures.
    pub(super) failed_replicas: AtomicU32,
}

impl PassiveHealth {
    /// Records that a request begins to wait for its response head.
    pub(crate) fn begin(&self, now: Moment) {
        self.asked.store(now);
        self.in_flight.fetch_add(1, Relaxed);
    }

    /// Records that the request that began at `begun` has stopped waiting.
    pub(crate) fn settle(&self, begun: Moment) {
        let left = self.in_flight.fetch_sub(1, Relaxed).wrapping_sub(1);
        if self.lost.load(Relaxed) > 0 {
            let was_lost = u32::from(self.is_lost(begun));
            self.lost.update(Relaxed, Relaxed, |lost| lost.saturating_sub(was_lost).min(left));
        }
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.load(Relaxed)
    }

    /// The number of requests in flight, without those that were written off as lost.
    pub(crate) fn waiting(&self) -> u32 {
        self.in_flight().saturating_sub(self.lost.load(Relaxed))
    }

    /// Adds an unanswered request that becomes overdue at the given moment.
    pub(crate) fn expect_answer(&self, overdue: Moment) {
        self.unanswered.add(overdue);
    }

    /// Removes an unanswered request that ended too early to be evidence of a hang.
    pub(crate) fn excuse(&self, begun: Moment) {
        if begun >= self.answered.load() {
            self.unanswered.remove();
        }
    }

    pub(crate) fn answer(&self, now: Moment) {
        self.answered.store(now);
        self.unanswered.clear();
        self.occupied.store(Moment::START);
    }

    /// When the target began to hang, if it does.
    pub(crate) fn hangs_since(&self, now: Moment) -> Option<Moment> {
        self.unanswered.overdue_since(now).into_iter().chain(self.silence.hangs_since(now)).min()
    }

    /// Writes off all requests in progress as lost, so that they no longer add load.
    pub(crate) fn restart(&self, now: Moment) {
        self.restarted.store(now);
        self.lost.store(self.in_flight(), Relaxed);
    }

    pub(crate) fn is_lost(&self, begun: Moment) -> bool {
        begun < self.restarted.load()
    }

    /// Whether the request that began at `begun` was lost in a fault from which the target has
    /// since recovered.
    pub(crate) fn is_outdated(&self, begun: Moment) -> bool {
        self.is_lost(begun) && self.restarted.load() <= self.worked.load()
    }

    /// Whether the target is at the request limit of its slow start.
    pub(crate) fn is_full(&self, now: Moment) -> bool {
        self.ejection.limit().is_some_and(|limit| self.waiting() >= limit)
            && self.was_asked_lately(now)
    }

    /// Whether a target that is unknown or on trial may receive a request.
    pub(crate) fn is_free(&self, now: Moment) -> bool {
        self.ejection.is_free(self.waiting()) || !self.was_asked_lately(now)
    }

    fn was_asked_lately(&self, now: Moment) -> bool {
        self.asked.age_ms(now) < MAX_BLOCKED_MS
    }

    /// Whether the target has been healthy for long enough that a rule can forget its errors.
    pub(crate) fn is_at_rest(&self, now: Moment) -> bool {
        let is_well = || {
            self.ejection.state(now) == EjectionState::InService
                && !self.ejection.is_recent(now)
                && !self.ejection.has_failures()
                && self.unanswered.is_empty()
        };

        let quiet_ms = self.last_error.age_ms(now);
        quiet_ms > REST_MS && is_well()
    }
}

/// A target hangs once this many requests are overdue without any response.
const HANG_REQUESTS: u32 = 3;
/// How long the open requests of a trial or a slow start can keep the next request from a target.
/// Without a timeout, a request that the target has lost never ends.
const MAX_BLOCKED_MS: f64 = 60_000.0;
/// How long a target must work without errors before a rule forgets them.
const REST_MS: f64 = 60_000.0;
