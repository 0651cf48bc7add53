//! Authentication: `check` runs the methods of a rule, each of which has a file, and `identity`
//! guards the headers that they set. `service_request` and `approval` belong to forward
//! authentication. `state` holds the users, keys and remembered `results` that all traffic threads
//! share. `password` computes password hashes.

mod approval;
mod basic;
mod check;
mod forward;
mod identity;
mod jwt;
pub(crate) mod key_set;
mod password;
mod results;
mod service_request;
pub(crate) mod state;
pub(crate) mod users_file;

pub(crate) use check::{add_challenge, authenticate};
