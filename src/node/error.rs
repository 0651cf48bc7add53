//! Why a node could not be started.

use std::net::SocketAddr;

use tradewind_proxy::listener::threads::ListenError;

use super::disk::DiskError;

/// A node could not be started.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The options are invalid. Holds one message for each problem.
    #[error("{}", .0.join("\n"))]
    Settings(Vec<String>),
    /// The peer port cannot be opened.
    #[error("cannot listen on {address}: {reason}")]
    Listen { address: SocketAddr, reason: std::io::Error },
    /// A traffic port cannot be opened.
    #[error("{0}")]
    Traffic(ListenError),
    /// The data directory cannot be used.
    #[error("{0}")]
    Disk(DiskError),
    /// The system refused to start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The new process has no rules, and would replace a process that has some.
    #[error("the new process has no rules and cannot replace a process that is serving rules")]
    NoRules,
    /// The runtime ended during the start.
    #[error("startup was interrupted by a shutdown signal")]
    Ended,
}
