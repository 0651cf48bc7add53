//! How a node becomes a member of a cluster with a CA, and stays one.
//!
//! Before the node starts:
//!
//! - `admission` decides between the stored membership and the token.
//! - `candidate` joins through `orchestrators`, or provisionally through `seeds`.
//! - `waiting` answers health checks meanwhile.
//!
//! In the running node:
//!
//! - `provisional` follows a seed until an orchestrator is back.
//! - `renewal` renews the certificate.
//!
//! The membership itself is in the `joined` module.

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
