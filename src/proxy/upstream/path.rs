//! Whether the network path to an endpoint was lost, for the connections of all traffic threads.
//!
//! After a repair, the kernel may take many seconds to retransmit the old bytes of a connection, and new
//! requests would wait behind them. So a connection that has received nothing since a loss gets no
//! further request. One that still receives has shown that it works, and stays in use.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use crate::upstream::endpoint::Learned;

/// From so many missed acknowledgements on, more than a single packet has been lost.
pub(super) const LOST_AFTER_MISSES: u32 = 2;

/// What is known about the path to one endpoint.
#[derive(Debug, Default)]
pub(crate) struct PathState {
    losses: AtomicU32,
    /// Whether it leads to a relay that fails its probes.
    is_down: AtomicBool,
}

/// The path as one connection sees it.
#[derive(Clone, Default)]
pub(crate) struct Path {
    learned: Arc<Learned>,
    /// The number of losses when the connection last received something.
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

impl Path {
    /// The path of a connection that has just been opened.
    pub(crate) fn new(learned: Arc<Learned>) -> Path {
        Path { survived: Cell::new(learned.path.losses.load(Relaxed)), learned }
    }

    /// Records that the connection has received something.
    pub(super) fn confirm(&self) {
        self.survived.set(self.learned.path.losses.load(Relaxed));
    }

    /// Records that the packets of the connection get no answer.
    pub(super) fn report_loss(&self) {
        // The other victims of a known loss must not discredit the connections since its repair.
        if !self.is_lost() {
            self.learned.path.losses.fetch_add(1, Relaxed);
        }
    }

    /// Whether the connection has received nothing since the path was judged lost.
    pub(super) fn is_lost(&self) -> bool {
        self.survived.get() != self.learned.path.losses.load(Relaxed)
    }

    /// Whether that is so, and the relay still fails its probes.
    pub(super) fn is_down(&self) -> bool {
        self.is_lost() && self.fails_probes()
    }

    /// Whether the path leads to a relay that fails its probes.
    pub(super) fn fails_probes(&self) -> bool {
        self.learned.path.is_down.load(Relaxed)
    }

    /// Whether a transit relay acknowledges the packets, and not the other end.
    pub(super) fn is_detour(&self) -> bool {
        self.learned.transit_region.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_applies_to_the_connections_that_have_received_nothing_since() {
        let learned = Arc::<Learned>::default();
        let [silent, working] = [(); 2].map(|()| Path::new(learned.clone()));
        learned.path.set_down(true);
        working.confirm();
        learned.path.set_down(true);
        learned.path.set_down(false);
        let new = Path::new(learned);
        silent.report_loss();
        assert_eq!([&silent, &working, &new].map(Path::is_lost), [true, false, false]);
        working.report_loss();
        assert!(new.is_lost());
    }
}
