//! Runs CPU-bound work of the control plane without blocking its other tasks.
//!
//! All control tasks share one thread. Two threads would wake each other for nearly every message,
//! and on a machine with two processors they would take both from traffic.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread, while another thread takes over the remaining tasks.
///
/// Moving the tasks costs more than most control requests, so use this only for work that may take
/// milliseconds. Callers must limit concurrent calls, because each takes processor time from
/// traffic.
pub(crate) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        // A test's runtime has no other thread.
        RuntimeFlavor::CurrentThread => work(),
        _ => tokio::task::block_in_place(work),
    }
}
