//! Tells a target that is overloaded for good from one that is working off a burst.
//!
//! Both accept connections late while they answer other requests. A target is **overloaded** once
//! waiting for it has cost clients: a request has waited as long as the node allows, or many clients
//! have given up. Requests then wait for its connections only briefly.

use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::MAX_CONNECT_WAIT;
use crate::state::departures::{Departure, are_of_many_clients};
use crate::{AffectedClient, LASTING_HANG, TargetCell};

/// How many prompt connections in a row end an overload. A busy node would otherwise prolong it
/// forever, with each lost packet.
const PROMPT_CONNECTIONS: u32 = 64;

impl TargetCell {
    /// Whether the target is overloaded. That ends when its connections are prompt again, or when it
    /// stops answering altogether and so needs an ejection instead.
    pub fn is_overloaded(&self, now: Moment) -> bool {
        now < self.address.overload.until.load()
            && now.since(self.last_sign_of_life()) < MAX_CONNECT_WAIT
    }

    /// Records that a request has waited for a connection as long as the node allows. The connection
    /// has been `late_since` that moment.
    pub fn note_expired_connection(&self, late_since: Moment, now: Moment) {
        if self.has_answered_others(late_since, now) {
            self.begin_overload(now);
        }
    }

    /// Records that a client has given up on a connection that has been `late_since` that moment.
    pub fn note_abandoned_connection(
        &self,
        client: AffectedClient,
        late_since: Moment,
        now: Moment,
    ) {
        if !self.has_answered_others(late_since, now) {
            return;
        }

        let unaccepted = &self.address.overload.unaccepted;
        unaccepted.add(Departure::before_connecting(client.client(), now));
        if are_of_many_clients(&unaccepted.after(now - MAX_CONNECT_WAIT)) {
            self.begin_overload(now);
        }
    }

    /// Records that a connection takes longer than usual, which prolongs an overload.
    pub fn note_late_connection(&self, now: Moment) {
        if now.since(self.last_sign_of_life()) >= LASTING_HANG {
            self.address.overload.seen_silent.store(now);
        }
        if self.is_overloaded(now) {
            self.begin_overload(now);
        }
    }

    /// Records that a connection has opened in the usual time.
    pub fn note_prompt_connection(&self, now: Moment) {
        if self.is_overloaded(now)
            && self.address.overload.prompt_connections.fetch_add(1, Relaxed) + 1
                >= PROMPT_CONNECTIONS
        {
            self.address.overload.until.store(now);
        }
    }

    /// Records that the target has accepted a test connection.
    pub fn note_accepted_test(&self, now: Moment) {
        self.address.overload.accepted_test.store(now);
    }

    /// When the target last answered a request or accepted a test. A quiet node may get only tests
    /// through, because other nodes take the free slots in the queue.
    fn last_sign_of_life(&self) -> Moment {
        self.address.health.answered.load().max(self.address.overload.accepted_test.load())
    }

    /// Whether the target has served other requests while a connection was late. The first answers
    /// after a network outage do not count, because the waiting connections just need a moment longer.
    fn has_answered_others(&self, late_since: Moment, now: Moment) -> bool {
        self.last_sign_of_life() > late_since
            && now.since(self.address.overload.seen_silent.load()) >= LASTING_HANG
    }

    fn begin_overload(&self, now: Moment) {
        self.address.overload.until.store(now + MAX_CONNECT_WAIT);
        self.address.overload.prompt_connections.store(0, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::START + Duration::from_secs(seconds)
    }

    /// A target that has become overloaded at 100 s.
    fn overloaded() -> TargetCell {
        let cell = TargetCell::new(None);
        cell.health().answer(at(99));
        cell.note_expired_connection(at(83), at(100));
        assert!(cell.is_overloaded(at(100)));
        cell
    }

    #[test]
    fn overload_requires_four_clients_to_disconnect_within_twenty_seconds() {
        for (departures, expected) in [
            (&[(1, 100), (2, 101), (3, 102), (4, 103)], true),
            (&[(1, 100), (2, 101), (3, 102), (3, 103)], false),
            (&[(1, 80), (2, 101), (3, 102), (4, 103)], false),
        ] {
            let cell = TargetCell::new(None);
            for &(client, second) in departures {
                cell.health().answer(at(second));
                cell.note_abandoned_connection(
                    AffectedClient::new(client, 0),
                    at(second - 5),
                    at(second),
                );
            }

            assert_eq!(cell.is_overloaded(at(103)), expected, "{departures:?}");
        }
    }

    #[test]
    fn unresponsive_target_is_not_considered_overloaded() {
        let cell = TargetCell::new(None);
        cell.health().answer(at(90));

        cell.note_expired_connection(at(93), at(100));
        for client in 1..10 {
            cell.note_abandoned_connection(AffectedClient::new(client, 0), at(93), at(100));
        }

        assert!(!cell.is_overloaded(at(100)));
    }

    #[test]
    fn accepted_probe_keeps_target_marked_overloaded() {
        let cell = overloaded();
        (101..=120).for_each(|second| cell.note_late_connection(at(second)));

        cell.note_accepted_test(at(123));

        assert!(cell.is_overloaded(at(123)));
    }

    #[test]
    fn recovery_from_outage_is_not_mistaken_for_overload() {
        let cell = TargetCell::new(None);
        cell.health().answer(at(80));
        (81..100).for_each(|second| cell.note_late_connection(at(second)));
        cell.health().answer(at(100));

        cell.note_expired_connection(at(84), at(101));

        assert!(!cell.is_overloaded(at(101)));
    }

    #[test]
    fn overload_persists_while_connects_are_slow() {
        let cell = overloaded();
        for second in (110..200).step_by(10) {
            cell.health().answer(at(second));
            (0..10).for_each(|_| cell.note_prompt_connection(at(second)));
            cell.note_late_connection(at(second));
        }
        cell.health().answer(at(205));

        assert!(cell.is_overloaded(at(209)));
        assert!(!cell.is_overloaded(at(210)));
    }

    #[test]
    fn fast_connects_clear_overload() {
        let cell = overloaded();

        (0..PROMPT_CONNECTIONS).for_each(|_| cell.note_prompt_connection(at(101)));
        cell.note_late_connection(at(102));

        assert!(!cell.is_overloaded(at(102)));
    }

    #[test]
    fn overload_clears_when_target_stops_responding() {
        let cell = overloaded();

        (101..=120).for_each(|second| cell.note_late_connection(at(second)));

        assert!(!cell.is_overloaded(at(120)));
    }
}
