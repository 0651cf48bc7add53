//! Provides the traffic threads with options, limits, relays, cache parents and cache upkeep.

mod cache_pressure;
pub(super) mod cache_upkeep;
pub(super) mod estimates_file;
pub(super) mod levels_file;
pub(super) mod limits;
mod memory_pressure;
pub(super) mod options;
pub(super) mod parent_table;
pub(crate) mod parents;
pub(super) mod path_prober;
pub(crate) mod relays;
pub(super) mod roles_file;
pub(super) mod shared_limits;
