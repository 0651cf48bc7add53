//! Listening sockets, socket options and write timeouts, for traffic ports and control ports.

mod delegate;
mod sock_diag;
pub mod sockets;
pub mod stall;
pub mod tcp;
