//! Authentication: `check` runs the methods of a rule, each of which has a file. `state` holds the
//! users, keys and remembered decisions that all traffic threads share.

mod basic;
mod check;
mod forward;
mod jwt;
pub(crate) mod key_set;
pub(crate) mod state;

pub(crate) use check::{add_challenge, authenticate};
