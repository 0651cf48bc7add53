//! Tasks that are started rarely: at the start of a process, or for an operator.
//!
//! Do not use this module for traffic or for a task per request, because each task costs an extra
//! allocation.

use std::future::Future;
use std::pin::Pin;

use tokio::task::JoinHandle;

/// Spawns a task in a box, to save compile time.
///
/// Tokio's task code (some thousand lines of LLVM IR) is compiled once for each type of future.
/// Boxing gives all tasks with the same output one type.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
}
