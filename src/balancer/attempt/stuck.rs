//! Detects an application that is stuck although it passes its tests, from the clients that give up.
//!
//! A patient client that leaves may have asked for a long poll or a slow call. A target is therefore
//! **stuck** for a rule only if all of this has happened since its last response to any client:
//!
//! 1. Many clients have left, on several paths that used to be fast.
//! 2. Another target has then served one of those paths promptly. This rules out a fault that all
//!    targets share, such as a lock in their database.
//! 3. The target has left one more request for a fast path unanswered. This rules out that the fault
//!    has just ended, or that the requests have simply become cheaper.
//!
//! Targets often share a database. For a minute after one is found stuck, a lasting hang is therefore
//! enough for the rule's other targets that have been silent since.

use std::time::Duration;

use tradewind_model::moment::Moment;

use super::Attempt;
use super::hangs::{COMPARISON_INTERVAL_MS, ENDLESS_HANG, LASTING_HANG};
use crate::estimate::path_times::PathKeys;
use crate::estimate::shared::millis;
use crate::state::affected_clients::{AffectedClient, SECOND_CHANCE};
use crate::state::cell::TargetCell;
use crate::state::departures::{Departure, are_of_many_clients};
use crate::state::selector::Selector;

/// What makes requests alike, so that a success for one says something about the others.
#[derive(Clone, Copy, Debug)]
pub struct RequestTraits<'r> {
    /// The path of the URL.
    pub path: &'r str,
    /// Whether the request has cookies or credentials. A sign-in page often works without the database.
    pub has_session: bool,
}

impl TargetCell {
    /// Records that a client has stopped waiting for the response to an attempt. Returns whether that
    /// is a sign of a stuck application.
    pub fn note_departure(
        &self,
        attempt: &Attempt,
        (client, request): (AffectedClient, RequestTraits<'_>),
        rule: &Selector,
        now: Moment,
    ) -> bool {
        let is_silent = self.address.health.answered.load() < attempt.begun;
        if !attempt.is_watched() || !attempt.is_left_after_long_wait(now) || !is_silent {
            return false;
        }

        let keys = PathKeys::of(request.path);
        let Some((key, _)) = self.fast_path(keys, attempt, rule) else { return false };

        let kind = (key, request.has_session);
        let departure =
            Departure { client: client.client(), path: keys.whole, kind, at: attempt.begun };
        rule.cells_with(self, now).of(self).health().departures.add(departure);
        true
    }

    /// Whether any client has left since the target's last response. Call this and the following
    /// methods on the rule's own cell.
    pub fn has_departures(&self) -> bool {
        self.health().departures.any_after(self.address.health.answered.load())
    }

    /// Whether the latest request is overdue, so that another trial here would tell nothing new.
    pub fn ignores_latest_request(&self, now: Moment) -> bool {
        let health = &self.address.health;
        let asked = health.asked.load();
        health.waiting() > 0 && health.answered.load() < asked && now.since(asked) >= SECOND_CHANCE
    }

    /// Whether a request should go to another target, to test whether it works there.
    /// Returns `true` at most once every few seconds.
    pub fn claim_diversion(&self, request: RequestTraits<'_>, now: Moment) -> bool {
        self.awaits_success_for(request)
            && self.health().diverted.claim(COMPARISON_INTERVAL_MS, now)
    }

    /// Records that the attempt `success` has received a 2xx response from another target.
    pub fn note_success_elsewhere(
        &self,
        success: &Attempt,
        request: RequestTraits<'_>,
        now: Moment,
    ) {
        if now.since(success.sent) < LASTING_HANG && self.awaits_success_for(request) {
            self.health().served_elsewhere.store(now);
        }
    }

    /// Makes a new attempt the target's last chance, if that is all that is missing.
    pub(super) fn give_last_chance(&self, attempt: &Attempt, keys: PathKeys, rule: &Selector) {
        let health = self.health();
        if self.was_served_elsewhere()
            && health.stuck_from.load() <= health.served_elsewhere.load()
            && let Some((_, slowest)) = self.fast_path(keys, attempt, rule)
        {
            health.stuck_from.store(self.due_at(attempt) + slowest + SECOND_CHANCE);
        }
    }

    /// Whether the target is stuck. If so, the `rule` remembers that for its other targets.
    pub(super) fn check_stuck(&self, rule: &Selector, now: Moment) -> bool {
        let from = self.health().stuck_from.load();
        let is_stuck = self.was_served_elsewhere()
            && from > self.health().served_elsewhere.load()
            && now >= from;
        if is_stuck {
            rule.history().found_stuck.advance(from);
        }
        is_stuck
    }

    /// Whether a lasting hang, which a new attempt has met, probably has the same cause as that of a
    /// target that was just found stuck.
    pub(super) fn is_stuck_too(&self, attempt: &Attempt, keys: PathKeys, rule: &Selector) -> bool {
        let found = rule.history().found_stuck.load();
        self.address.health.answered.load() < found
            && attempt.begun.since(found) < ENDLESS_HANG
            && self.fast_path(keys, attempt, rule).is_some()
    }

    /// Returns the key under which a path is known and the time of its slowest response, if the path
    /// used to be fast.
    fn fast_path(&self, keys: PathKeys, of: &Attempt, rule: &Selector) -> Option<(u32, Duration)> {
        let locality = rule.locality_at(of.locality);
        let (key, ms) = self.slowest_response(keys, locality.as_deref(), rule, of.begun)?;
        (ms < millis(LASTING_HANG)).then(|| (key, Duration::from_secs_f64(ms / 1e3)))
    }

    /// Whether the departures are convincing, and a success for `request` at another target would
    /// confirm them.
    fn awaits_success_for(&self, request: RequestTraits<'_>) -> bool {
        let departures = self.departures();
        let Some(first) = departures.first() else { return false };

        let keys = PathKeys::of(request.path);
        let kinds = [keys.whole, keys.directory].map(|key| (key, request.has_session));
        !self.was_served_elsewhere()
            && are_of_many_clients(&departures)
            && departures.iter().any(|it| it.path != first.path)
            && departures.iter().any(|it| kinds.contains(&it.kind))
    }

    pub(super) fn departures(&self) -> Vec<Departure> {
        self.health().departures.after(self.address.health.answered.load())
    }

    fn was_served_elsewhere(&self) -> bool {
        self.health().served_elsewhere.load() > self.address.health.answered.load()
    }
}

impl Attempt {
    /// Whether a client that leaves now has waited for longer than a brief pause of the target.
    pub(super) fn is_left_after_long_wait(&self, now: Moment) -> bool {
        self.is_due() && now.since(self.begun) >= LASTING_HANG
    }
}
