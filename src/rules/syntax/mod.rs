//! Tools for validating documents against the descriptors of `proto/`: typed access to keys, the
//! collection of problems and hints, parsers for values and conditions, and canonical encoding.
//!
//! This module knows which values are valid, but not what rules do with them.

pub(crate) mod comments;
pub(crate) mod conditions;
pub mod descriptor;
pub(crate) mod empty_lists;
pub(crate) mod hidden;
pub(crate) mod hints;
pub(crate) mod long_integers;
pub(crate) mod message;
pub(crate) mod never_matches;
mod password_hashes;
pub mod problems;
pub mod quantity;
pub mod read_state;
pub mod section;
pub(crate) mod spanned_tree;
pub mod text;
pub mod tree;
pub(crate) mod type_tags;
pub(crate) mod variable;
