//! What nodes, orchestrators and commands share to talk to each other. It has nothing of the traffic path.
//!
//! Begin with [`wire`], which encodes and validates the messages between them. [`port`] has the
//! authentication, the limits and the dashboard of their control ports.
//!
//! This crate is internal and may change in any release. The crate `tradewind` has the stable API.

pub mod port;
pub mod wire;
