//! Keeps requests away from HTTP/2 connections that large transfers occupy.
//!
//! The size of a response is unknown when its request is sent. Each request therefore takes a free
//! connection, and a spare is opened whenever a transfer occupies a connection. No request waits
//! for a spare: if no connection is free, it shares the least occupied one. Spares are closed soon
//! after the last transfer.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::spawn_local;
use tokio::time::timeout;

use super::{ConnectionPool, Endpoint, SharedState};
use crate::upstream::dial::OpenedConnection;
use crate::upstream::http2::connection::Multiplexed;

/// The number of connections to one peer at which a thread stops opening spare connections beside
/// large transfers.
const MAX_CONNECTIONS: usize = 8;
/// How many connections to keep free: one for the next transfer, and one for requests while the
/// next spare is being opened.
const FREE_CONNECTIONS: usize = 2;
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a spare connection may stay idle while no large transfer occupies any connection to its
/// peer. This outlasts the pauses of a video player.
const SPARE_IDLE_AGE: Duration = Duration::from_secs(30);

impl ConnectionPool {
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

    /// Closes the idle spares after another connection has broken. The spares may be broken too,
    /// and a request is retried only once for a broken connection.
    pub(super) fn close_idle_spares(&self, to: &Endpoint) {
        if let Some(known) = self.shared.borrow_mut().get_mut(to) {
            known.connections.retain(|it| !it.is_spare || it.idle().is_zero());
        }
    }

    /// Opens the missing spares in the background, unless a task is already doing so.
    pub(super) fn open_spares(self: &Rc<Self>, to: &Endpoint, known: &SharedState) {
        if !known.needs_spare() {
            return;
        }
        let Ok(opening) = known.opening_spares.clone().try_lock_owned() else { return };

        let pool = self.clone();
        let to = to.clone();
        spawn_local(async move {
            let _opening = opening;
            // The loop is bounded in case the peer closes each spare at once.
            for _ in 0..MAX_CONNECTIONS {
                if !pool.shared.borrow().get(&to).is_some_and(SharedState::needs_spare) {
                    return;
                }

                let dialled = timeout(OPEN_TIMEOUT, pool.dial(&to, false)).await;
                let Ok(Ok((OpenedConnection::Http2(mut connection), _))) = dialled else { return };

                tracing::debug!(
                    peer = %to.authority(),
                    "opened a spare connection because large transfers are in progress"
                );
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

        // The preferred connection is kept even if it is a spare, because it may have replaced the
        // original connection.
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

/// Whether the peer can be assumed to have accepted the connection.
///
/// A spare without SETTINGS may still be in the listen queue of a target at its connection limit.
/// For a relay, the TLS handshake is proof enough.
fn is_accepted(connection: &Multiplexed) -> bool {
    !connection.is_spare || connection.remote.is_relay || connection.max_streams().is_some()
}

#[cfg(test)]
mod tests;
