//! How a node starts, ends, and hands its sockets over to another process.

mod downgrade;
pub mod hot_restart;
mod ports;
mod serving;
pub mod shutdown;
mod start;
mod tasks;
