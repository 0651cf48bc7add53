//! The code that nodes, orchestrators and commands share to talk to each other. The request path is
//! not part of this crate.
//!
//! Begin with [`messages`], which encodes and validates the messages between them. [`port`] has the
//! authentication, the limits and the dashboard of their control ports, and [`connect`] connects to
//! these ports.
//!
//! This crate is internal and may change in any release.

pub mod connect;
pub mod messages;
pub mod port;
