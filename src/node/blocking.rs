//! Runs CPU-bound work of the control side without stopping its other tasks.
//!
//! All control tasks share one thread: two threads would wake each other for nearly every message
//! and take both of two processors from traffic.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread while another thread takes over its tasks. The switch costs more than
/// most answers, so use it only for work that may take milliseconds. Callers limit how much of it
/// runs at a time, because each call takes processor time from traffic.
pub(crate) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        // A test's runtime has no other thread.
        RuntimeFlavor::CurrentThread => work(),
        _ => tokio::task::block_in_place(work),
    }
}
