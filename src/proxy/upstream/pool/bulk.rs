//! Keeps requests away from HTTP/2 connections that large transfers occupy.
//!
//! The size of a response is not known when its request is sent. So each request takes a free connection, and
//! whenever a transfer occupies one, a spare is opened. No request waits for a spare: without a free
//! connection it shares the least occupied one. Spares are closed soon after the last transfer.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::spawn_local;
use tokio::time::timeout;

use super::{Endpoint, Pool, SharedState};
use crate::upstream::dial::Opened;
use crate::upstream::http2::connection::Multiplexed;

/// A thread opens no spare if it has so many connections to the peer.
const MAX_CONNECTIONS: usize = 8;
/// One connection is for the next transfer, and one for the requests during the handshake that follows.
const FREE_CONNECTIONS: usize = 2;
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// For how long a spare may be idle while no connection is occupied. It outlasts the pauses of a video player.
const SPARE_IDLE_AGE: Duration = Duration::from_secs(30);

impl Pool {
    pub(super) fn open_spares_when_occupied(
        self: &Rc<Self>,
        connection: &Multiplexed,
        to: &Endpoint,
    ) {
        let pool = Rc::downgrade(self);
        let to = to.clone();
        connection.bulk.on_occupied(move || {
            if let Some(pool) = pool.upgrade()
                && let Some(known) = pool.shared.borrow().get(&to)
            {
                pool.open_spares(&to, known);
            }
        });
    }

    /// Closes the idle spares after another connection has broken. They may have been lost with it, and a request
    /// is repeated for that reason only once.
    pub(super) fn close_idle_spares(&self, to: &Endpoint) {
        if let Some(known) = self.shared.borrow_mut().get_mut(to) {
            known.connections.retain(|it| !it.is_spare || it.idle().is_zero());
        }
    }

    /// Begins to open the spares that are missing, unless that is under way.
    pub(super) fn open_spares(self: &Rc<Self>, to: &Endpoint, known: &SharedState) {
        if !known.needs_spare() {
            return;
        }
        let Ok(opening) = known.opening_spares.clone().try_lock_owned() else { return };

        let pool = self.clone();
        let to = to.clone();
        spawn_local(async move {
            let _opening = opening;
            // The loop has a bound for a peer that closes each spare at once.
            for _ in 0..MAX_CONNECTIONS {
                if !pool.shared.borrow().get(&to).is_some_and(SharedState::needs_spare) {
                    return;
                }
                let dialled = timeout(OPEN_TIMEOUT, pool.dial(&to, false)).await;
                let Ok(Ok((Opened::Http2(mut connection), _))) = dialled else { return };

                tracing::debug!(peer = %to.authority(), "opened a spare connection beside large transfers");
                connection.is_spare = true;
                pool.share(&to, *connection);
            }
        });
    }
}

impl SharedState {
    /// The connection for the next request, if any has room for it.
    pub(super) fn least_occupied(&self) -> Option<&Rc<Multiplexed>> {
        let mut usable =
            self.connections.iter().rev().filter(|it| it.has_capacity() && is_accepted(it));
        let preferred = usable.next()?;
        if preferred.bulk.occupants() == 0 {
            return Some(preferred);
        }
        std::iter::once(preferred).chain(usable).min_by_key(|it| it.bulk.occupants())
    }

    pub(super) fn close_unused_spares(&mut self, now: Instant) {
        if self.is_occupied() {
            return;
        }

        // The preferred connection stays, because it may have replaced the first one.
        let preferred = self.connections.pop();
        self.connections.retain(|it| !it.is_spare || it.idle_at(now) < SPARE_IDLE_AGE);
        self.connections.extend(preferred);
    }

    fn needs_spare(&self) -> bool {
        let good = self.connections.iter().filter(|it| it.is_good());
        let free = good.clone().filter(|it| it.has_capacity() && it.bulk.occupants() == 0);
        self.is_occupied() && free.count() < FREE_CONNECTIONS && good.count() < MAX_CONNECTIONS
    }

    fn is_occupied(&self) -> bool {
        self.connections.iter().any(|it| it.bulk.occupants() > 0)
    }
}

/// False for a spare that may still wait in the listen queue of a target at its limit of connections. A relay
/// has shown with its TLS handshake that it serves the connection.
fn is_accepted(connection: &Multiplexed) -> bool {
    !connection.is_spare || connection.remote.is_relay || connection.max_streams().is_some()
}

#[cfg(test)]
mod tests;
