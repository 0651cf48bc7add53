//! Sockets for traffic and for control: listening, connecting, options and write timeouts.

mod delegate;
pub mod distance;
pub mod happy_eyeballs;
mod sock_diag;
pub mod sockets;
pub mod stall;
pub mod tcp;
