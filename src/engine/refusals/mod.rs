//! What the nodes of a fleet refuse, and whether somebody has to act on it.
//!
//! Pure. `figures` adds up the summaries for display, and `history` keeps the recent requests of each rule.
//! `changes` finds the changes of a rule that can lead to refusals, `rise` decides which of them
//! has locked clients out, and `engine/problems/refusal_problems.rs` reports that.

pub mod changes;
pub mod figures;
pub(super) mod history;
pub(super) mod rise;
