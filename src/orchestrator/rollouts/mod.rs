//! Rollouts: new versions of rules that take over the fleet in stages.
//!
//! All of their state is in the ledger, where `staged_rules` finds it. `start` makes the first stage
//! of a write, `controller` makes all others, and `status` shows them.

pub(super) mod controller;
mod lockout;
pub(super) mod placement;
pub(super) mod start;
pub(super) mod status;
