//! Gauges of clients' connections.

use std::sync::Arc;

use tradewind_telemetry::gauge::Gauge;
use tradewind_telemetry::request_metrics::RequestMetrics;

/// Counts a connection in a gauge until it is dropped.
pub(crate) struct GaugeGuard(Arc<RequestMetrics>, fn(&RequestMetrics) -> &Gauge);

impl GaugeGuard {
    pub(crate) fn new(
        metrics: &Arc<RequestMetrics>,
        gauge: fn(&RequestMetrics) -> &Gauge,
    ) -> GaugeGuard {
        gauge(metrics).add(1);
        GaugeGuard(metrics.clone(), gauge)
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        (self.1)(&self.0).add(-1);
    }
}
