//! What a request that gets no response finds out about its leased connection.

use super::{Carrier, Lease};
use crate::upstream::silence::ConnectionWatch;

impl Lease {
    /// Records that the response timed out. A connection without any received byte may be dead even
    /// if its target is not: it is not reused, unless the target had less time than its rule allows.
    pub(crate) fn record_timeout(&self, is_cut_short: bool) {
        if let Carrier::Http2(exchange) = &self.carrier
            && !is_cut_short
            && exchange.is_silent()
        {
            exchange.spoil();
        }
    }

    /// Whether the connection is the reason why there is no response. It may take system calls.
    pub(crate) fn is_stuck(&self) -> bool {
        match &self.carrier {
            Carrier::Http1(connection) => connection.is_stuck(),
            Carrier::Http2(exchange) => exchange.is_stuck(),
            Carrier::Uploading(_) | Carrier::Over => false,
        }
    }

    /// Makes sure that the request cannot arrive after this lease has ended. Returns false if that would
    /// cost another request, which cannot be repeated. A connection of its own is reset in any case.
    pub(crate) fn recall(&self) -> bool {
        match &self.carrier {
            Carrier::Http2(exchange) => exchange.recall(),
            _ => true,
        }
    }

    /// The watch of the connection, until the response head has come.
    #[inline]
    pub(crate) fn watch(&self) -> Option<&ConnectionWatch> {
        match &self.carrier {
            Carrier::Http1(connection) => Some(&connection.remote.watch),
            Carrier::Http2(exchange) => Some(&exchange.connection.remote.watch),
            Carrier::Uploading(_) | Carrier::Over => None,
        }
    }
}
