//! Three servers, the events that change them, and what their health checks then show.
//!
//! The tests know the true primary, while an election sees only the results.

use crate::role::history::CheckResult::{self, Error, Pass, Silent};

pub(super) const NAMES: [&str; 3] = ["A", "B", "C"];

/// The result of each server, or `None` if the rule does not list it.
pub(super) type Results = [Option<CheckResult>; 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Servers {
    is_writable: [bool; 3],
    states: [State; 3],
    pub(super) primary: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    Up,
    /// The database is down, and its check responds with an error.
    Stopped,
    /// The server is unreachable, and may or may not be running.
    Cut,
    /// The server has left the rule, or its DNS name.
    Dropped,
}

impl Servers {
    pub(super) const START: Servers =
        Servers { is_writable: [true, false, false], states: [State::Up; 3], primary: Some(0) };

    /// `replica` is the result of a replica: another role, or an error if it responds with 503.
    pub(super) fn results(self, replica: CheckResult) -> Results {
        std::array::from_fn(|at| match self.states[at] {
            State::Up => Some(if self.is_writable[at] { Pass } else { replica }),
            State::Stopped => Some(Error),
            State::Cut => Some(Silent),
            State::Dropped => None,
        })
    }

    /// Each event that can happen next, and its outcome.
    pub(super) fn events(self) -> Vec<(String, Servers)> {
        let mut events = Vec::new();
        for (at, name) in NAMES.into_iter().enumerate() {
            let state = self.states[at];
            let is_writable = self.is_writable[at];
            let mut add = |verb: &str, state, is_writable, primary| {
                let mut later = Servers { primary, ..self };
                later.states[at] = state;
                later.is_writable[at] = is_writable;
                events.push((format!("{verb} {name}"), later));
            };

            if state == State::Up {
                add("stop", State::Stopped, is_writable, self.primary);
                add("cut", State::Cut, is_writable, self.primary);
                if !self.states.contains(&State::Dropped) {
                    add("drop", State::Dropped, is_writable, self.primary);
                }
            } else {
                add("return", State::Up, is_writable, self.primary);
            }

            if is_writable {
                add("demote", state, false, self.primary.filter(|primary| *primary != at));
                if self.primary.is_none() {
                    // The operator settles on an old primary.
                    add("keep", state, true, Some(at));
                }
            } else if state == State::Stopped {
                // A replica starts writable.
                add("boot", State::Up, true, self.primary);
            } else {
                // The old primary stays writable.
                add("promote", state, true, Some(at));
            }
        }
        events
    }

    pub(super) fn after(self, event: &str) -> Servers {
        self.events().into_iter().find(|(name, _)| name == event).expect("a possible event").1
    }

    /// What the next round of probes can find, each with the fewest events that lead there.
    pub(super) fn rounds(self) -> Vec<(Servers, usize)> {
        let listed = |servers: Servers| {
            servers.events().into_iter().filter(|(name, _)| !name.starts_with("drop"))
        };
        let single = self.events().into_iter().map(|(_, later)| (later, 1));
        let double = listed(self).flat_map(|(_, first)| listed(first)).map(|(_, later)| (later, 2));

        let mut rounds = vec![(self, 0)];
        for (later, events) in single.chain(double) {
            if rounds.iter().all(|(known, _)| *known != later) {
                rounds.push((later, events));
            }
        }
        rounds
    }
}
