//! What a request that gets no response finds out about its leased connection.

use super::{Carrier, Lease};
use crate::upstream::silence::Silence;

impl Lease {
    /// Records that the response timed out. A connection without any received byte may be dead even
    /// if its target is not: it is not reused, unless the target had less time than its rule allows.
    /// Only a request that `must_not_arrive` later is worth ending the others on its connection at once.
    pub(crate) fn record_timeout(&mut self, is_cut_short: bool, must_not_arrive: bool) {
        if let Carrier::Http2(exchange) = &mut self.carrier {
            exchange.must_not_arrive = must_not_arrive;
            if !is_cut_short && exchange.is_silent() {
                exchange.spoil();
            }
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

    /// Whether the request has gone unacknowledged for too long. An HTTP/2 connection ends by itself.
    pub(crate) fn is_dead(&self, silence: &mut Silence) -> bool {
        // A connection to a relay has PINGs for this.
        if let Carrier::Http2(exchange) = &self.carrier
            && !self.endpoint.is_relay
        {
            exchange.check_path();
        }
        matches!(&self.carrier, Carrier::Http1(connection) if connection.is_dead(silence))
    }
}
