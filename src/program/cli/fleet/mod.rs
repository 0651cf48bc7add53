//! The commands that watch and operate a running fleet.

pub(super) mod check;
pub(super) mod drain;
pub(super) mod drain_arguments;
pub(super) mod inspect;
pub(super) mod nodes;
pub(super) mod paging;
pub(super) mod purge;
pub(super) mod status;
pub(super) mod tap;
pub(super) mod targets;
pub(super) mod top;

mod document;
mod node_status;
mod node_table;
mod problem_text;
mod stats;
