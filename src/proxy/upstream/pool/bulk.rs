//! Keeps requests away from HTTP/2 connections that large transfers occupy.
//!
//! The size of a response is unknown when its request is sent. Each request therefore takes a free
//! connection, and an extra connection is opened whenever a transfer occupies a connection. No request waits
//! for an extra connection: if no connection is free, it shares the least occupied one. Extra connections are closed soon
//! after the last transfer.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::spawn_local;
use tokio::time::timeout;

use super::{ConnectionPool, Endpoint, SharedState};
use crate::upstream::dial::OpenedConnection;
use crate::upstream::http2::connection::Multiplexed;

/// The number of connections to one peer at which a thread stops opening extra connections beside
/// large transfers.
const MAX_CONNECTIONS: usize = 8;
/// How many connections to keep free: one for the next transfer, and one for requests while the
/// next one is being opened.
const FREE_CONNECTIONS: usize = 2;
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an extra connection may stay idle while no large transfer occupies any connection to its
/// peer. This outlasts the pauses of a video player.
const EXTRA_IDLE_AGE: Duration = Duration::from_secs(30);

impl ConnectionPool {
    pub(super) fn open_extras_when_occupied(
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
                pool.open_extras(&to, known);
            }
        });
    }

    /// Closes the idle extra connections after another connection has broken. The extra connections may be broken too,
    /// and a request is retried only once for a broken connection.
    pub(super) fn close_idle_extras(&self, to: &Endpoint) {
        if let Some(known) = self.shared.borrow_mut().get_mut(to) {
            known.connections.retain(|it| !it.is_extra || it.idle().is_zero());
        }
    }

    /// Opens the missing extra connections in the background, unless a task is already doing so.
    pub(super) fn open_extras(self: &Rc<Self>, to: &Endpoint, known: &SharedState) {
        if !known.needs_extra() {
            return;
        }
        let Ok(opening) = known.opening_extras.clone().try_lock_owned() else { return };

        let pool = self.clone();
        let to = to.clone();
        spawn_local(async move {
            let _opening = opening;
            // The loop is bounded in case the peer closes each one at once.
            for _ in 0..MAX_CONNECTIONS {
                if !pool.shared.borrow().get(&to).is_some_and(SharedState::needs_extra) {
                    return;
                }

                let dialled = timeout(OPEN_TIMEOUT, pool.dial(&to, false)).await;
                let Ok(Ok((OpenedConnection::Http2(mut connection), _))) = dialled else { return };

                tracing::debug!(
                    peer = %to.authority(),
                    "opened an extra connection because large transfers are in progress"
                );
                connection.is_extra = true;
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

    pub(super) fn close_unused_extras(&mut self, now: Instant) {
        if self.is_occupied() {
            return;
        }

        // The preferred connection is kept even if it is an extra connection, because it may have replaced the
        // original connection.
        let preferred = self.connections.pop();
        self.connections.retain(|it| !it.is_extra || it.idle_at(now) < EXTRA_IDLE_AGE);
        self.connections.extend(preferred);
    }

    fn needs_extra(&self) -> bool {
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
/// An extra connection without SETTINGS may still be in the listen queue of a target at its connection limit.
/// For a relay, the TLS handshake is proof enough.
fn is_accepted(connection: &Multiplexed) -> bool {
    !connection.is_extra || connection.remote.is_relay || connection.max_streams().is_some()
}

#[cfg(test)]
mod tests;
