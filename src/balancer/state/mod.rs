//! What a node knows about its targets (`cell`), and about the traffic of each rule (`selector`) and of
//! the rules with the same targets (`group`).
//!
//! The traffic threads share all of it, and only the rare `departures` need a lock. `attempt` writes the
//! state, and `choose` reads it.

pub(crate) mod affected_clients;
pub(crate) mod cell;
pub(crate) mod departures;
pub(crate) mod ejection;
pub(crate) mod group;
pub(crate) mod readings;
pub(crate) mod rule_cells;
mod saved;
pub(crate) mod selector;

pub mod prior;
