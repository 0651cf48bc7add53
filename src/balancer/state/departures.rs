//! The clients that have given up on a target without any response.
//!
//! One client that leaves proves nothing, because it may be impatient or may have asked for a long
//! poll. `attempt/stuck.rs` and `evidence/overload.rs` act once many clients have left.

use std::sync::{Mutex, OnceLock};

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

use super::affected_clients::MANY_CLIENTS;

/// The latest departures, with one entry for each client and path. Allocated on first use.
#[derive(Debug, Default)]
pub(crate) struct Departures(OnceLock<Box<Mutex<Vec<Departure>>>>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Departure {
    /// A hash of the client.
    pub(crate) client: u64,
    /// A hash of the requested path.
    pub(crate) path: u32,
    /// The key under which the path's usual response time is known (`path`, or its directory), and
    /// whether the request had a session.
    pub(crate) kind: (u32, bool),
    /// The moment that decides whether the departure still counts.
    pub(crate) at: Moment,
}

impl Departure {
    /// The departure of a client whose request never reached the target, so that its path is irrelevant.
    pub(crate) fn before_connecting(client: u64, at: Moment) -> Departure {
        Departure { client, path: 0, kind: (0, false), at }
    }
}

impl Departures {
    pub(crate) fn add(&self, new: Departure) {
        let mut all = self.0.get_or_init(Box::default).locked();
        all.retain(|old| (old.client, old.path) != (new.client, new.path));
        if all.len() >= MAX_DEPARTURES {
            all.remove(0);
        }
        all.push(new);
    }

    /// Whether any client has left after `since`.
    pub(crate) fn any_after(&self, since: Moment) -> bool {
        self.0.get().is_some_and(|all| all.locked().iter().any(|departure| departure.at > since))
    }

    /// Returns the departures after `since`, and forgets the others.
    pub(crate) fn after(&self, since: Moment) -> Vec<Departure> {
        let Some(all) = self.0.get() else { return Vec::new() };
        let mut all = all.locked();
        all.retain(|departure| departure.at > since);
        all.clone()
    }
}

/// Whether the departures are those of more than a few clients.
pub(crate) fn are_of_many_clients(departures: &[Departure]) -> bool {
    let mut clients: Vec<u64> = departures.iter().map(|departure| departure.client).collect();
    clients.sort_unstable();
    clients.dedup();
    clients.len() >= MANY_CLIENTS as usize
}

const MAX_DEPARTURES: usize = 64;
