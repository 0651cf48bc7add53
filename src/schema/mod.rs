//! Documents that follow a schema: what the descriptors of `proto/` say, typed reading with all
//! problems at once and hints for them, the small grammars of values, conditions on requests, and
//! canonical bytes.
//!
//! Knows what a field may be, and nothing of what rules do with it.

pub(crate) mod comments;
pub(crate) mod conditions;
pub(crate) mod descriptor;
pub(crate) mod hints;
pub(crate) mod message;
pub(crate) mod never_matches;
mod password_hashes;
pub(crate) mod problems;
pub(crate) mod quantity;
pub(crate) mod read_state;
pub(crate) mod section;
pub(crate) mod text;
pub(crate) mod tree;
pub(crate) mod variable;
