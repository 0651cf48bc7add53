//! The steps of a choice: `pick` calls `level_choice`, then `sets`, and then the rule's policy.
//!
//! The latency policy is `by_latency`, which compares `places` and lets `by_load` choose the target.

pub mod hash;
pub mod levels;
pub mod pick;
pub mod sets;

pub(super) mod by_latency;
pub(super) mod candidate;
pub(super) mod eligible;
pub(super) mod level_choice;
pub(super) mod places;

mod by_load;
mod draw;
