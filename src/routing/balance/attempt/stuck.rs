//! Detects an application that is stuck although it passes its tests, from the clients that give up.
//!
//! A patient client that leaves may have asked for a long poll or a slow call. A target is therefore
//! **stuck** for a rule only if all of this has happened since its last response to anybody:
//!
//! 1. Many clients have left, on several paths that used to be fast.
//! 2. Another target has then served one of those paths promptly. This rules out a fault that all
//!    targets share, such as a lock in their database.
//! 3. The target has stayed silent a moment longer, so the fault has not just ended everywhere.

use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::Attempt;
use super::hangs::{COMPARISON_INTERVAL_MS, LASTING_HANG};
use crate::balance::estimate::path_times::PathKeys;
use crate::balance::estimate::shared::millis;
use crate::balance::state::cell::TargetCell;
use crate::balance::state::departures::{Departure, are_of_many_clients};
use crate::balance::state::selector::Selector;
use crate::balance::state::witnesses::{SECOND_CHANCE, Witness};

impl TargetCell {
    /// Records that a client has stopped waiting for the response to an attempt. Returns whether that
    /// is a sign of a stuck application.
    pub fn note_departure(
        &self,
        attempt: &Attempt,
        (client, path): (Witness, &str),
        rule: &Selector,
        now: Moment,
    ) -> bool {
        let is_silent = self.address.health.answered.load() < attempt.begun;
        if !attempt.is_watched() || !attempt.is_left_after_long_wait(now) || !is_silent {
            return false;
        }

        let keys = PathKeys::of(path);
        let place = rule.place_at(attempt.place);
        let known = self.slowest_response(keys, place.as_deref(), rule, attempt.begun);
        let Some((known_as, _)) = known.filter(|(_, ms)| *ms < millis(LASTING_HANG)) else {
            return false;
        };

        let departure =
            Departure { client: client.client(), path: keys.whole, known_as, at: attempt.begun };
        rule.cells_with(self, now).of(self).health().departures.add(departure);
        true
    }

    /// Whether any client has left since the target's last response. Call this and the following
    /// methods on the rule's own cell.
    pub fn has_departures(&self) -> bool {
        !self.departures().is_empty()
    }

    /// Whether a request for `path` should go to another target, to test whether it works there.
    /// Returns `true` at most once every few seconds.
    pub fn claim_diversion(&self, path: &str, now: Moment) -> bool {
        self.unconfirmed_departures(path).is_some()
            && self.health().diverted.claim(COMPARISON_INTERVAL_MS, now)
    }

    /// Records that the attempt `success` for `path` has received a 2xx response from another target.
    pub fn note_success_elsewhere(&self, success: &Attempt, path: &str, now: Moment) {
        if now.since(success.sent) < LASTING_HANG
            && let Some(count) = self.unconfirmed_departures(path)
        {
            self.health().served_elsewhere.store(now);
            self.health().ejection.failures_in_a_row.fetch_add(count, Relaxed);
        }
    }

    pub(super) fn is_stuck(&self, now: Moment) -> bool {
        self.was_served_elsewhere()
            && now.since(self.health().served_elsewhere.load()) >= SECOND_CHANCE
    }

    /// The number of departures, if only a success for `path` at another target is missing to count
    /// them as failures.
    fn unconfirmed_departures(&self, path: &str) -> Option<u32> {
        let departures = self.departures();
        let first = departures.first().filter(|_| !self.was_served_elsewhere())?;

        let keys = PathKeys::of(path);
        let is_convincing = are_of_many_clients(&departures)
            && departures.iter().any(|it| it.path != first.path)
            && departures.iter().any(|it| [keys.whole, keys.directory].contains(&it.known_as));
        is_convincing.then_some(departures.len() as u32)
    }

    fn departures(&self) -> Vec<Departure> {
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
