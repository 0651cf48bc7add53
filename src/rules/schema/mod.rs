//! Documents that follow a schema: what the descriptors of `proto/` say, typed reading with all
//! problems at once and hints for them, the small grammars of values, conditions on requests, and
//! canonical bytes.
//!
//! Knows what a field may be, and nothing of what rules do with it.

pub(crate) mod comments;
pub(crate) mod conditions;
pub mod descriptor;
pub mod empty_list;
pub(crate) mod hints;
pub(crate) mod message;
pub(crate) mod never_matches;
mod password_hashes;
pub mod problems;
pub mod quantity;
pub mod read_state;
pub mod section;
pub mod text;
pub mod tree;
pub(crate) mod variable;
