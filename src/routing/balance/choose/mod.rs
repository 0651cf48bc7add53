//! The steps of a choice: `pick` has `narrow` and `sets` find the `eligible` targets by their `fitness`,
//! and then calls the rule's policy. For many targets, a `shortlist` saves most of that work.
//! The steps before the policy see one replica of each of the `names`.
//!
//! The latency policy is `by_latency`, which compares `places` and lets `by_load` choose the target.

pub mod hash;
pub mod levels;
pub mod pick;
pub mod sets;

pub(super) mod by_latency;
pub(super) mod candidate;
pub(super) mod eligible;
pub(super) mod fitness;
pub(super) mod narrow;
pub(super) mod places;
pub(super) mod shortlist;

mod by_load;
mod draw;
mod names;
