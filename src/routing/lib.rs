//! Which rule and which target a request goes to: no IO, no clock, seeded randomness.

#![warn(missing_docs)]

pub mod captures;
pub mod condition;
pub mod expression;
pub mod matcher;
pub mod preflight;
#[doc(hidden)]
pub mod protection;
pub mod table;

pub mod cache;

pub mod attempt;
pub mod budget;
mod by_latency;
mod by_load;
mod candidate;
pub mod cell;
pub mod distance_hints;
mod draw;
mod ejection;
mod eligible;
pub mod estimate;
pub mod explain;
pub mod handicap;
pub mod hash;
pub mod hedge;
mod level_choice;
pub mod levels;
pub mod outcome;
pub mod parents;
pub mod path_prefix;
pub mod pick;
mod places;
pub mod pools;
pub mod prior;
pub mod rate_limit;
pub mod readiness;
pub mod readings;
pub mod regex_sizes;
pub mod rejected;
pub mod rule_cells;
pub mod selector;
pub mod sets;
pub mod shadowing;
pub mod sticky;

#[doc(hidden)]
pub mod samples;
#[cfg(test)]
mod tests;
