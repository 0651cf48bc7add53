//! Released methods of shared types that the product no longer calls.

use crate::network::Network;

impl Network {
    /// Whether it reaches this machine's own addresses.
    pub fn covers_loopback(self) -> bool {
        // Only 127.0.0.0/8 and ::1 are decided on; other ranges are allowed anyway.
        self.base.is_loopback() || self.bits == 0
    }
}
