//! Lets every part of a traffic thread report why it cuts a connection or a transfer.

use std::cell::RefCell;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use tradewind_telemetry::cuts::Cut;
use tradewind_telemetry::request_metrics::RequestMetrics;

thread_local! {
    static METRICS: RefCell<Arc<RequestMetrics>> = RefCell::default();
}

/// Sets the metrics in which this thread counts the connections and transfers that it cuts off.
pub(crate) fn count_in(metrics: Arc<RequestMetrics>) {
    METRICS.set(metrics);
}

/// Counts and logs that a connection or transfer was cut off, without naming the client. For a
/// request, the access log shows the client.
pub(crate) fn note(cut: Cut) {
    METRICS.with_borrow(|metrics| metrics.cuts.add(cut, 1, None));
}

/// Counts and logs a cut of a connection, with the client's address and a description.
pub(crate) fn note_client(cut: Cut, client: IpAddr, what: impl Display) {
    METRICS
        .with_borrow(|metrics| metrics.cuts.add(cut, 1, Some(&format_args!("{client}: {what}"))));
}
