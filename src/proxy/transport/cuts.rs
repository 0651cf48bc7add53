//! Lets every part of a traffic thread say why it ends a connection or a transfer.

use std::cell::RefCell;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use tradewind_platform::telemetry::cuts::Cut;
use tradewind_platform::telemetry::request_metrics::RequestMetrics;

thread_local! {
    static METRICS: RefCell<Arc<RequestMetrics>> = RefCell::default();
}

/// Sets the metrics of this thread's node.
pub(crate) fn count_in(metrics: Arc<RequestMetrics>) {
    METRICS.set(metrics);
}

/// Counts and logs one. The access log has the client of a request.
pub(crate) fn note(cut: Cut) {
    METRICS.with_borrow(|metrics| metrics.cuts.add(cut, 1, None));
}

/// The same for the connection of this client, with what has happened.
pub(crate) fn note_client(cut: Cut, client: IpAddr, what: impl Display) {
    METRICS
        .with_borrow(|metrics| metrics.cuts.add(cut, 1, Some(&format_args!("{client}: {what}"))));
}
