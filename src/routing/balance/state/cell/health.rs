//! Whether a target works: for all rules, or for one rule that has had errors there.
//!
//! A target hangs when three requests are overdue, and it has answered none since they began, or
//! when its `Silence` says so. Requests that were in progress when a stuck target was explored count as
//! lost: they are no load, and once the target has recovered their results are ignored.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use tradewind_model::moment::Moment;

use crate::balance::estimate::errors::Errors;
use crate::balance::estimate::shared::SharedMoment;
use crate::balance::estimate::silence::{Silence, Unanswered};
use crate::balance::state::ejection::{Ejection, State};

/// The health of one target.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) ejection: Ejection,
    /// Failures and refusals.
    pub(crate) errors: Errors,
    /// When the last request ended badly.
    pub(crate) troubled: SharedMoment,
    /// Whether the last failure came after a good head, so that a good head proves nothing.
    pub(crate) fails_late: AtomicBool,
    /// Requests that wait for a response head, and those of them that are lost.
    in_flight: AtomicU32,
    lost: AtomicU32,
    /// When the last request began.
    pub(crate) asked: SharedMoment,
    /// When the last exploration of the stuck target began.
    pub(crate) restarted: SharedMoment,
    /// When the last request began that was answered in a usual time.
    pub(crate) worked: SharedMoment,
    /// When the last response head came, whatever its status.
    pub(crate) answered: SharedMoment,
    /// The requests since then.
    unanswered: Unanswered<HANG_REQUESTS>,
    pub(crate) silence: Silence,
    /// Until when it probably works on a late request that was given up. Any response ends that.
    pub(crate) occupied: SharedMoment,
    /// When its last comparison began, and when it last lost one.
    pub(crate) compared: SharedMoment,
    pub(crate) lost_comparison: SharedMoment,
    /// For a name: when its failures in a row began, and how many replicas have had one of them.
    pub(super) failing_since: SharedMoment,
    pub(super) failed_replicas: AtomicU32,
}

impl Health {
    /// A request begins to wait for its response head.
    pub(crate) fn begin(&self, now: Moment) {
        self.asked.store(now);
        self.in_flight.fetch_add(1, Relaxed);
    }

    /// The request that began then waits no more.
    pub(crate) fn settle(&self, begun: Moment) {
        let left = self.in_flight.fetch_sub(1, Relaxed).wrapping_sub(1);
        if self.lost.load(Relaxed) > 0 {
            let was_lost = u32::from(self.is_lost(begun));
            let fewer = |lost: u32| Some(lost.saturating_sub(was_lost).min(left));
            // Never fails: there always is a next value.
            let _ = self.lost.fetch_update(Relaxed, Relaxed, fewer);
        }
    }

    pub(crate) fn in_flight(&self) -> u32 {
        self.in_flight.load(Relaxed)
    }

    /// The requests in flight that are not lost.
    pub(crate) fn waiting(&self) -> u32 {
        self.in_flight().saturating_sub(self.lost.load(Relaxed))
    }

    /// A request will be overdue at this moment.
    pub(crate) fn expect_answer(&self, overdue: Moment) {
        self.unanswered.add(overdue);
    }

    /// The request that began then has ended too early to say anything about a hang.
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

    /// The requests in progress count as lost from now on.
    pub(crate) fn restart(&self, now: Moment) {
        self.restarted.store(now);
        self.lost.store(self.in_flight(), Relaxed);
    }

    pub(crate) fn is_lost(&self, begun: Moment) -> bool {
        begun < self.restarted.load()
    }

    /// Whether the request that began then belongs to a fault that is over.
    pub(crate) fn is_outdated(&self, begun: Moment) -> bool {
        self.is_lost(begun) && self.restarted.load() <= self.worked.load()
    }

    /// Whether it has as many requests as it may during its slow start.
    pub(crate) fn is_full(&self) -> bool {
        self.ejection.limit().is_some_and(|limit| self.waiting() >= limit)
    }

    /// Whether its troubles are over, so that a rule can forget them.
    pub(crate) fn is_at_rest(&self, now: Moment) -> bool {
        let is_well = || {
            self.ejection.state(now) == State::InService
                && !self.ejection.is_recent(now)
                && !self.ejection.has_failures()
                && self.unanswered.is_empty()
        };
        let quiet_ms = self.troubled.age_ms(now);
        quiet_ms > REST_MS && is_well()
    }
}

/// So many overdue requests without any response are a hang.
const HANG_REQUESTS: u32 = 3;
/// The time without errors after which a target that works is at rest.
const REST_MS: f64 = 60_000.0;
