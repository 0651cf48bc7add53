//! The demo and the benchmarks: commands that start fleets and measure them.
//!
//! This code is not part of a node or an orchestrator. Only `cli/` imports it.

pub(crate) mod bench;
pub(crate) mod demo;
pub(crate) mod distances;
mod gate;
mod load;
mod ports;
