//! Tracks the requests that nodes refuse, and decides whether an operator has to act.
//!
//! The module is pure. `stats` adds up the summaries for display, and `history` keeps the recent
//! requests of each rule. `changes` finds the changes of a rule that can cause refusals, and `rise`
//! decides which change has locked clients out. `monitor/problems/refusal_problems.rs` reports the
//! result.

pub mod changes;
pub(super) mod history;
pub(super) mod rise;
pub mod stats;
