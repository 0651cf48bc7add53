//! Finds the rule that handles a request, and the targets that its [`pools`] contain.
//!
//! Begin with [`table::Table`], which finds the rule for a [`matcher::MatchInput`]. The rules that only
//! protect requests are found separately, in [`table::guards`], by every spelling of the path that a
//! target might accept ([`protection`]).
//!
//! The crate is deterministic. It is internal and may change in any release.

#![warn(missing_docs)]

pub mod captures;
pub mod condition;
pub mod expression;
pub mod host_expression;
pub mod matcher;
pub mod path_prefix;
pub mod pools;
pub mod preflight;
pub mod protection;
pub mod table;

pub mod regex_sizes;
pub mod rejected;
mod required_text;
pub mod shadowing;
