//! The steps that choose a target for a request.
//!
//! - `pick` is the entry point.
//! - `fitness` rates each target, and `names` reduces each host name to one replica.
//! - `narrow` and `sets` find the targets that may receive the request.
//! - `capacity` sends the request elsewhere if those targets are full.
//! - `eligible` applies the rule's policy to those targets, with all of their usable replicas.
//! - `shortlist` saves most of this work for rules with many targets.
//!
//! The latency policy is `by_latency`, which compares `localities` and lets `by_load` choose the
//! target. `speeds` finds the slow targets of a locality, `zones` prefers the node's own zone, and
//! `exploration` tests what is being avoided.

pub mod hash;
pub mod levels;
pub mod pick;
pub mod sets;

pub(super) mod by_latency;
pub(super) mod candidate;
pub(super) mod eligible;
pub(super) mod fitness;
pub(super) mod localities;
pub(super) mod narrow;
pub(super) mod shortlist;
pub(super) mod speeds;

mod by_load;
mod capacity;
mod draw;
mod exploration;
mod names;
mod preference;
mod zones;
