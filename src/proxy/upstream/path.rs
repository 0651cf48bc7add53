//! Tracks outages of the network path to an endpoint, across the connections of all traffic
//! threads.
//!
//! After an outage, the kernel may take many seconds to retransmit a connection's old bytes, and
//! new requests would queue behind them. A connection is therefore reused only if it has received
//! data since the last outage.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use crate::upstream::endpoint::Learned;

/// The number of missed acknowledgements that indicates an outage rather than one lost packet.
pub(super) const LOST_AFTER_MISSES: u32 = 2;

/// The shared state of the network path to one endpoint.
#[derive(Debug, Default)]
pub(crate) struct PathState {
    losses: AtomicU32,
    /// Whether the endpoint is a relay that fails its probes.
    is_down: AtomicBool,
}

/// One connection's view of the network path to its endpoint.
#[derive(Clone, Default)]
pub(crate) struct NetworkPath {
    learned: Arc<Learned>,
    /// The number of outages that the path had had when the connection last received data.
    survived: Cell<u32>,
}

impl PathState {
    /// Records whether the relay fails its probes.
    pub(super) fn set_down(&self, is_down: bool) {
        if !self.is_down.swap(is_down, Relaxed) && is_down {
            self.losses.fetch_add(1, Relaxed);
        }
    }
}

impl NetworkPath {
    /// The path of a connection that has just been opened.
    pub(crate) fn new(learned: Arc<Learned>) -> NetworkPath {
        NetworkPath { survived: Cell::new(learned.path.losses.load(Relaxed)), learned }
    }

    /// Records that the connection has received something.
    pub(super) fn confirm(&self) {
        self.survived.set(self.learned.path.losses.load(Relaxed));
    }

    /// Reports the path as lost, because the connection's packets are not acknowledged.
    pub(super) fn report_loss(&self) {
        // Count each outage only once. Counting it again would also stop the reuse of connections
        // that were opened since the recovery.
        if !self.is_lost() {
            self.learned.path.losses.fetch_add(1, Relaxed);
        }
    }

    /// Whether the connection has received nothing since the path was judged lost.
    pub(super) fn is_lost(&self) -> bool {
        self.survived.get() != self.learned.path.losses.load(Relaxed)
    }

    /// Whether the path is lost for this connection, and the relay still fails its probes.
    pub(super) fn is_down(&self) -> bool {
        self.is_lost() && self.fails_probes()
    }

    /// Whether the path leads to a relay that fails its probes.
    pub(super) fn fails_probes(&self) -> bool {
        self.learned.path.is_down.load(Relaxed)
    }

    /// Whether the path is a detour, where the transit relay rather than the far end acknowledges
    /// packets.
    pub(super) fn is_detour(&self) -> bool {
        self.learned.transit_region.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_loss_affects_only_connections_silent_since_outage() {
        let learned = Arc::<Learned>::default();
        let [silent, working] = [(); 2].map(|()| NetworkPath::new(learned.clone()));

        learned.path.set_down(true);
        working.confirm();
        learned.path.set_down(true);
        learned.path.set_down(false);
        let new = NetworkPath::new(learned);

        silent.report_loss();
        assert!(silent.is_lost());
        assert!(!working.is_lost());
        assert!(!new.is_lost());

        working.report_loss();
        assert!(new.is_lost());
    }
}
