//! Authentication: `check` runs the methods of a rule, each of which has a file, and `identity`
//! guards the headers that they set. `service_request` and `approval` belong to forward
//! authentication. `state` holds the users, keys and remembered `results` that all traffic threads
//! share. `password` computes password hashes. For `jwt`, `token_source` finds the token, `key_set` and
//! `public_key` verify its signature, and `claims` checks its content.

mod approval;
mod basic;
mod check;
mod claims;
mod forward;
mod identity;
mod jwt;
pub(crate) mod key_set;
mod password;
mod public_key;
mod results;
mod service_request;
pub(crate) mod state;
mod token_source;
pub(crate) mod users_file;

pub(crate) use check::{add_challenge, authenticate};
