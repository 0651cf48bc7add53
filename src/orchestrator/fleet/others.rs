//! What an orchestrator shares with the others of its cluster, apart from the rules.
//!
//! Without a shared log there are no other orchestrators, so this state stays empty.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, OnceLock};

use tokio::sync::watch;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_monitor::problems::peer_orchestrators::PeerOrchestrators;

use super::node_reports::NodeReports;
use crate::identity::ClusterIdentity;

/// What is known about the other orchestrators, and what is sent to them.
pub(crate) struct OtherOrchestrators {
    /// The messages of the nodes that are connected here.
    pub(crate) node_reports: NodeReports,
    /// gRPC URLs of all orchestrators, this one included.
    pub(crate) members: watch::Sender<Vec<String>>,
    /// The URL of this orchestrator, once it is known.
    pub(crate) own_url: OnceLock<String>,
    /// A random id of this process, by which an orchestrator recognises a connection to itself.
    pub(crate) process: u64,
    /// The token of the cluster.
    pub(crate) token: Option<String>,
    /// The timestamp (tick) in the last beacon, which is this orchestrator's signed heartbeat.
    pub(crate) tick: AtomicU64,
    /// The highest tick received from other orchestrators, whose beacons may be ahead of ours.
    seen: AtomicU64,
    peer_orchestrators: Mutex<PeerOrchestrators>,
}

impl OtherOrchestrators {
    /// The `authorization` header for calls within the fleet. `None` if a certificate authenticates
    /// the calls.
    pub(crate) fn bearer(&self, cluster: &ClusterIdentity) -> Option<String> {
        if cluster.tls.is_some() {
            return None;
        }
        self.token.as_ref().map(|token| format!("Bearer {token}"))
    }

    pub(crate) fn new(token: Option<String>) -> OtherOrchestrators {
        OtherOrchestrators {
            node_reports: NodeReports::default(),
            members: watch::Sender::default(),
            own_url: OnceLock::new(),
            process: rand::random(),
            token,
            tick: AtomicU64::new(0),
            seen: AtomicU64::new(0),
            peer_orchestrators: Mutex::default(),
        }
    }

    /// Which peer orchestrators respond, and the errors that they report.
    pub(crate) fn peer_orchestrators(&self) -> MutexGuard<'_, PeerOrchestrators> {
        self.peer_orchestrators.locked()
    }

    /// Records the beacon tick of another orchestrator, so that our next ticks are higher. A tick
    /// that is further ahead than clock skew explains is ignored.
    pub(crate) fn observe_tick(&self, tick: u64, now: WallTime) {
        if tick <= now.0 + MAX_TICK_SKEW_MS {
            self.seen.fetch_max(tick, Relaxed);
        }
    }

    /// The tick of the next beacon, after `last`.
    pub(crate) fn next_tick(&self, last: u64, now: WallTime) -> u64 {
        let tick = (last.max(self.seen.load(Relaxed)) + 1).max(now.0);
        self.tick.store(tick, Relaxed);
        tick
    }
}

/// How many milliseconds the beacon tick of another orchestrator may be ahead of our clock. This
/// covers clock skew, and the reserved ticks that an orchestrator skips when it restarts.
const MAX_TICK_SKEW_MS: u64 = 600_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_stay_monotonic_when_peer_clock_is_ahead() {
        let others = OtherOrchestrators::new(None);
        let now = WallTime(1_000_000);
        assert_eq!(others.next_tick(0, now), 1_000_000);
        others.observe_tick(1_005_000, now);
        assert_eq!(others.next_tick(1_000_000, now), 1_005_001);
        others.observe_tick(u64::MAX, now);
        assert_eq!(others.next_tick(1_005_001, now), 1_005_002, "nobody exhausts the ticks");
    }
}
