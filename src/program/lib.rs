//! Tradewind: a global HTTP proxy that keeps working when its control plane is gone.
//!
//! This crate holds the commands, and re-exports the stable parts of the `tradewind-*` crates.
//! Those crates are internal and may change in any release. `docs/internals/architecture.md` has a
//! map of them.

pub mod cli;

mod build_info;
mod console;
mod lab;
mod sync;

mod released;

pub use released::{engine, model, node, orchestrator, proxy, routing, telemetry, wire};
