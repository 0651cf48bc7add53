//! Gauges of clients' connections.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_platform::telemetry::request_metrics::RequestMetrics;

/// Counts a connection in a gauge until it is dropped.
pub(crate) struct GaugeGuard(Arc<RequestMetrics>, fn(&RequestMetrics) -> &AtomicI64);

impl GaugeGuard {
    pub(crate) fn new(
        metrics: &Arc<RequestMetrics>,
        gauge: fn(&RequestMetrics) -> &AtomicI64,
    ) -> GaugeGuard {
        gauge(metrics).fetch_add(1, Relaxed);
        GaugeGuard(metrics.clone(), gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        (self.1)(&self.0).fetch_sub(1, Relaxed);
    }
}
