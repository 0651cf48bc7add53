//! The methods of `Lease` that diagnose a connection when no response arrives.

use super::{Carrier, Lease};
use crate::upstream::silence::ConnectionWatch;

impl Lease {
    /// Records a response timeout, and stops reusing an HTTP/2 connection that received nothing
    /// meanwhile.
    ///
    /// Such a connection may be dead even if its target is not. It is kept if `is_cut_short`, which
    /// means that the target had less time than its rule allows.
    pub(crate) fn record_timeout(&self, is_cut_short: bool) {
        if let Carrier::Http2(exchange) = &self.carrier
            && !is_cut_short
            && exchange.is_silent()
        {
            exchange.spoil();
        }
    }

    /// Whether a broken connection, rather than a slow target, explains the missing response. This
    /// check may cost system calls.
    pub(crate) fn is_stuck(&self) -> bool {
        match &self.carrier {
            Carrier::Http1(connection) => connection.is_stuck(),
            Carrier::Http2(exchange) => exchange.is_stuck(),
            Carrier::Uploading(_) | Carrier::Over => false,
        }
    }

    /// Ensures that the request cannot reach the peer after this lease has ended.
    ///
    /// Returns false if resetting a shared HTTP/2 connection would break a request that cannot be
    /// retried. An HTTP/1.1 connection is reset as needed when the lease is dropped.
    pub(crate) fn recall(&self) -> bool {
        match &self.carrier {
            Carrier::Http2(exchange) => exchange.recall(),
            _ => true,
        }
    }

    /// Returns the connection's silence watch, which is available at least until the response head
    /// arrives.
    #[inline]
    pub(crate) fn watch(&self) -> Option<&ConnectionWatch> {
        match &self.carrier {
            Carrier::Http1(connection) => Some(&connection.remote.watch),
            Carrier::Http2(exchange) => Some(&exchange.connection.remote.watch),
            Carrier::Uploading(_) | Carrier::Over => None,
        }
    }
}
