//! The counters of an orchestrator. `http/metrics.rs` exports them, together with gauges for its
//! state.

use std::sync::Mutex;
use std::time::Duration;

use tradewind_model::lock::Locked;
use tradewind_telemetry::histogram::{FROM_A_MILLISECOND, Histogram, SingleWriterCounter};

/// The metrics of commits. Only the driver writes the counters.
pub(crate) struct Metrics {
    pub(crate) propagation: Mutex<Histogram<14>>,
    pub(crate) commits: SingleWriterCounter,
    pub(crate) frame_bytes: SingleWriterCounter,
    pub(crate) refused_writes: SingleWriterCounter,
    pub(crate) adopted: SingleWriterCounter,
    pub(crate) conflicts: SingleWriterCounter,
}

impl Metrics {
    pub(crate) fn new() -> Metrics {
        Metrics {
            propagation: Mutex::new(Histogram::new(&FROM_A_MILLISECOND)),
            commits: SingleWriterCounter::default(),
            frame_bytes: SingleWriterCounter::default(),
            refused_writes: SingleWriterCounter::default(),
            adopted: SingleWriterCounter::default(),
            conflicts: SingleWriterCounter::default(),
        }
    }

    /// Records the time from a commit until a node reported it.
    pub(crate) fn observe_propagation(&self, took: Duration) {
        self.propagation.locked().observe(took);
    }
}
