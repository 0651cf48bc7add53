//! The counters of an orchestrator. `http/metrics.rs` exports them, together with figures about its
//! state.

use std::sync::Mutex;
use std::time::Duration;

use tradewind_model::lock::Locked;
use tradewind_platform::telemetry::histogram::{Count, FROM_A_MILLISECOND, Histogram};

/// The metrics of commits. Only the driver writes the counters.
pub(crate) struct Metrics {
    pub(crate) propagation: Mutex<Histogram<14>>,
    pub(crate) commits: Count,
    pub(crate) frame_bytes: Count,
    pub(crate) refused_writes: Count,
    pub(crate) adopted: Count,
    pub(crate) conflicts: Count,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        Metrics {
            propagation: Mutex::new(Histogram::new(&FROM_A_MILLISECOND)),
            commits: Count::default(),
            frame_bytes: Count::default(),
            refused_writes: Count::default(),
            adopted: Count::default(),
            conflicts: Count::default(),
        }
    }

    /// Records the time from a commit until a node reported it.
    pub(crate) fn observe_propagation(&self, took: Duration) {
        self.propagation.locked().observe(took);
    }
}
