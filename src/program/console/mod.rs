//! The building blocks of commands: clients of control ports, output, failures and signals.
//!
//! Used by the commands in `cli/` and by the demo and the benchmarks in `lab/`.

pub(crate) mod confirm;
pub(crate) mod escape;
pub(crate) mod failure;
pub(crate) mod local_data;
pub(crate) mod output;
pub(crate) mod runtime;
pub(crate) mod token;
pub(crate) mod yaml_diff;

pub(crate) mod client;
pub(crate) mod clusters;
pub(crate) mod credential;
pub(crate) mod http;
pub(crate) mod propagation;

mod bearer;
