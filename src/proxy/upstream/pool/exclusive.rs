//! Leases HTTP/2 connections to requests that must not share them. `upstream::sharing` decides which
//! requests those are, and limits their number.
//!
//! An exclusive connection stays in the pool. Any request may use it once its exchange has ended.

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::{Carrier, ConnectionPool, Endpoint, Lease};
use crate::transport::failure::RequestFailure;
use crate::upstream::http2::connection::Multiplexed;
use crate::upstream::sharing::{SUSPENSION, Usage};

impl ConnectionPool {
    /// Leases a pooled connection that no other exchange is using.
    pub(crate) fn kept_exclusive(
        self: &Rc<Self>,
        to: &Endpoint,
        usage: Usage,
        repeatable: bool,
        now: Instant,
    ) -> Option<Lease> {
        match self.unused(to, usage) {
            Some(connection) => Some(self.lease(Carrier::http2(connection), true, to)),
            // The target may have changed to HTTP/1.1.
            None => self.kept(to, true, repeatable, now),
        }
    }

    /// Opens a connection for one request, without waiting for other handshakes with the target.
    pub(crate) async fn open_exclusive(
        self: &Rc<Self>,
        to: &Endpoint,
        usage: Usage,
    ) -> Result<(Lease, Option<Duration>), RequestFailure> {
        self.open_new(to, false, usage).await
    }

    fn unused(&self, to: &Endpoint, usage: Usage) -> Option<Rc<Multiplexed>> {
        let shared = self.shared.borrow();
        let mut usable = shared.get(to)?.connections.iter().filter(|it| it.has_capacity());

        // Leave the preferred connection to ordinary requests, so that they need no new handshake.
        if usage == Usage::HeadTrial {
            usable.next_back();
        }
        usable.find(|connection| !connection.has_exchanges()).cloned()
    }
}

/// Makes the target's connections exclusive if it closes this one with ENHANCE_YOUR_CALM.
pub(super) fn suspend_sharing_on_overuse(connection: &Multiplexed, to: &Endpoint) {
    let to = to.clone();
    connection.on_overuse(move || {
        if to.learned.sharing().suspend() {
            tracing::warn!(
                url = %to.address,
                ip = to.ip().map(tracing::field::display),
                minutes = SUSPENSION.as_secs() / 60,
                "target closed an HTTP/2 connection with ENHANCE_YOUR_CALM (usually caused by many \
                 cancelled requests); no longer sharing connections to this target"
            );
        }
    });
}
