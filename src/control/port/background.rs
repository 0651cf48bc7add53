//! Tasks that are started rarely: at the start of a process, or for an operator.
//!
//! Not for tasks of traffic, nor for one per request: each takes an allocation more.

use std::future::Future;
use std::pin::Pin;

use tokio::task::JoinHandle;

/// Starts a task. All tasks with the same output have one type here, because tokio's part of a task
/// is compiled again for each type: some thousand lines of LLVM IR.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
}
