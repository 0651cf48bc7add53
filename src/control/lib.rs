//! What nodes, orchestrators and commands share: the messages between them (`wire`), and the
//! authentication, limits and dashboard of their control ports (`port`).
//!
//! Contains nothing of the traffic path.

pub mod port;
pub mod wire;
