//! The building blocks of commands: clients of control ports, output, failures and signals.
//!
//! Begin with [`api`], the client of the gRPC API, and [`failure`], which every command returns.
//!
//! This crate is internal and may change in any release.

pub mod confirm;
pub mod escape;
pub mod failure;
pub mod local_data;
pub mod output;
pub mod runtime;
pub mod token;
pub mod yaml_diff;

pub mod api;
pub mod clusters;
pub mod credential;
pub mod http;
pub mod propagation;

mod bearer;
