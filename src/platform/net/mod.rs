//! Listening sockets, socket options and write timeouts, for traffic ports and control ports.

mod delegate;
pub mod sockets;
pub mod stall;
pub mod tcp;
mod zero_window;
