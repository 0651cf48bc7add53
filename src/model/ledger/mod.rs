//! The signed history of the fleet's rules, and the rule set that a node derives from it.
//!
//! Begin with [`Ledger`], whose operations `changes_since` and `apply` are the core of the
//! protocol. A [`rule_set`] is a ledger together with the [`overrides`] that nodes wrote during an
//! outage.

mod compacted;
pub mod delta;
pub mod fingerprint;
pub mod head;
pub mod record;

pub mod key;
pub mod trust;
pub mod writer;

pub mod certificate;
pub mod commit_note;
pub mod marks;

pub mod override_buckets;
pub mod overrides;
pub mod rule_set;

pub use self::compacted::{Change, Ledger};
