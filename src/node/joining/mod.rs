//! How a node becomes a member of a cluster with a CA, and stays one.
//!
//! Before the node starts, `admission` decides between the membership on the disk and the token.
//! A `candidate` then joins at one of the `orchestrators`, or provisionally at one of the `seeds`,
//! while `waiting` answers health checks. In the running node, `provisional` follows a seed until an
//! orchestrator is back, and `renewal` renews the certificate. The membership itself is `node::joined`.

pub mod admission;
pub(crate) mod candidate;
pub mod waiting;

pub(super) mod provisional;
pub(super) mod renewal;

mod current_token;
pub mod error;
mod orchestrators;
mod progress;
mod seeds;
