//! The UDP side of HTTP/3. quinn implements QUIC; `downstream/http3/` serves the connections.
//!
//! `endpoint` accepts connections at one socket. `steering` brings each datagram to the thread that
//! has its connection, and `hot_restart` to the old process during an upgrade. `congestion` decides
//! how fast a connection sends.

mod congestion;
pub(crate) mod endpoint;
mod hot_restart;
pub mod sockets;
pub(crate) mod steering;
