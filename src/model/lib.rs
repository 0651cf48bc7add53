//! The data types of Tradewind and their operations: the lowest layer, which every other crate
//! uses.
//!
//! It has no IO, clock, randomness or serialisation framework. Begin with [`rule::Rule`], which says
//! what to do with a request, and [`ledger::Ledger`], which carries rules to every node.
//!
//! | module | subject |
//! |---|---|
//! | [`rule`] | A validated rule and its parts. |
//! | [`ledger`] | The signed history of all rules, and the overrides that nodes write in an outage. |
//! | [`protocol`] | The messages between nodes and orchestrators. |
//! | [`reports`] | What nodes measure and count. |
//!
//! The other modules hold what several of these subjects share, such as [`ids`] and [`limits`].
//!
//! This crate is internal and may change in any release.

#![warn(missing_docs)]

pub mod hash;
pub mod ledger;
pub mod protocol;
pub mod reports;
pub mod rule;

pub mod backoff;
pub mod ids;
pub mod limits;
pub mod lock;
pub mod login;
pub mod moment;
pub mod network;
pub mod readiness;
pub mod record_kind;
pub mod release;
pub mod text;
pub mod words;

#[doc(hidden)]
pub mod samples;
