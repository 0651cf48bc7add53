//! The released signatures of matching and target selection, which only the crate `tradewind` exports.
//!
//! Each type wraps the internal type of the same name, and each function forwards to its internal
//! counterpart, so the internals are free to change. Nothing else in the workspace imports this
//! module.

mod budget;
mod cell;
mod choice;
mod handicap;
mod matching;
mod outcome;
mod selector;
mod snapshot;
mod table;
mod targets;

#[cfg(test)]
mod tests;

pub use self::budget::Budget;
pub use self::cell::{Attempt, TargetCell, Witness};
pub use self::choice::{
    Candidate, choose_set, explain, explain_levels, keeps_client, pick, pick_steered,
    stops_before_priority, unmeasured, unmeasured_steered,
};
pub use self::handicap::Handicap;
pub use self::matching::{Asked, MatchInput, allows, is_for_host, regex_bytes};
pub use self::outcome::Outcome;
pub use self::selector::Selector;
pub use self::snapshot::{Snapshot, Typical};
pub use self::table::{Matched, Route, Table, rejected};
pub use self::targets::{Pools, number, weights};

/// The name of `Criteria` in release 0.1.0.
#[deprecated(note = "now `Criteria`")]
pub type How<'a> = crate::balance::pick::Criteria<'a>;

/// The name of `PeerReport` in release 0.1.0.
#[deprecated(note = "now `PeerReport`")]
pub type PeerWord<'a> = crate::balance::prior::PeerReport<'a>;
