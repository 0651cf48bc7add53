//! Opens a spare connection, which waits in the pool for its first request.
//! `forward::connect::spare` decides when.

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::{Carrier, ConnectionPool, Endpoint, Lease, SharedState};
use crate::upstream::dial::OpenedConnection;
use crate::upstream::idle_connection::IDLE_AGE;

/// The longest use of an HTTP/1.1 spare. A server that reloads waits for the first request of each
/// connection, and would answer it with its old configuration.
const MAX_HTTP1_LIFETIME: Duration = Duration::from_secs(4);
/// An HTTP/2 server that closes a connection after an idle time in this range may tie up a worker for
/// it, as gunicorn does. A connection that is closed sooner has merely had its last request.
const SHORT_IDLE_TIMES: Range<Duration> = Duration::from_millis(1_500)..Duration::from_secs(10);

impl Lease {
    /// The endpoint for which a spare could be opened. `None` if a client has chosen the server name,
    /// or the connection is not returned to the pool.
    pub(crate) fn spare_endpoint(&self) -> Option<&Endpoint> {
        let is_special = self.spoilt || self.owner.is_some() || self.endpoint.is_named_by_host;
        if is_special { None } else { Some(&self.endpoint) }
    }

    /// For how long a spare would be usable, according to the response. `None` for a server that
    /// announces no timeout, because a connection without a request may block one of its workers.
    pub(crate) fn spare_lifetime(&self) -> Option<Duration> {
        match &self.carrier {
            Carrier::Http1(connection) => {
                Some(connection.reuse_limits.announced()?.min(MAX_HTTP1_LIFETIME))
            }
            Carrier::Http2(_) => Some(IDLE_AGE),
            Carrier::Uploading(_) | Carrier::Over => None,
        }
    }
}

impl SharedState {
    /// Removes the connections that take no more requests, and records how a distant target treats
    /// idle ones.
    pub(super) fn remove_closed(&mut self, to: &Endpoint) {
        for connection in self.connections.iter().filter(|_| to.learned.distance().is_some()) {
            if connection.is_good() && connection.idle() >= SHORT_IDLE_TIMES.end {
                to.learned.warmth().closes_http2_early.store(false, Relaxed);
            } else if !connection.is_good() && SHORT_IDLE_TIMES.contains(&connection.idle()) {
                to.learned.warmth().closes_http2_early.store(true, Relaxed);
            }
        }
        self.connections.retain(|it| it.is_good());
    }
}

impl ConnectionPool {
    /// Opens a spare in place of the previous one, and returns whether that has worked. It evicts no
    /// other connection.
    pub(crate) async fn open_spare(
        self: &Rc<Self>,
        to: &Endpoint,
        is_http2: bool,
        lifetime: Duration,
    ) -> bool {
        if !self.budget.has_room() {
            return false;
        }
        let Ok((opened, _)) = self.dialer.open(to, false).await else { return false };

        self.close_spare(to);
        self.watch(opened.remote());
        match opened {
            OpenedConnection::Http2(connection) => _ = self.add_shared(to, *connection, true),
            // The target has changed its protocol, so nothing is known about its timeout.
            OpenedConnection::Http1(_) if is_http2 => return false,
            OpenedConnection::Http1(mut connection) => {
                let now = Instant::now();
                connection.reuse_limits.expire_at(now + lifetime);
                self.put(to, connection, now, true);
            }
        }

        self.offer(to);
        true
    }

    /// Records how the target treats idle HTTP/2 connections. Must be called about once a second.
    pub(crate) fn observe_idle_http2(&self, to: &Endpoint) {
        if let Some(known) = self.shared.borrow_mut().get_mut(to) {
            known.remove_closed(to);
        }
    }

    pub(crate) fn close_spare(&self, to: &Endpoint) {
        if let Some(kept) = self.idle.borrow_mut().get_mut(to) {
            // Check it once more, so that later spares are known to survive for this long.
            kept.retain_mut(|it| it.check(&to.learned, Instant::now()) && !it.is_spare);
        }
        if let Some(known) = self.shared.borrow_mut().get_mut(to) {
            known.connections.retain(|it| it.is_extra || !it.is_unused());
        }
    }
}
