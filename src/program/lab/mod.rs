//! The demo and the benchmarks: commands that start fleets and measure them.
//!
//! No part of a node or an orchestrator. Only `cli/` imports this.

pub(crate) mod bench;
pub(crate) mod demo;
pub(crate) mod distances;
mod gate;
mod load;
mod ports;
