//! Listening sockets, the traffic threads, and what precedes HTTP on a connection: the PROXY
//! protocol and TLS.

mod connection;
pub(in crate::proxy) mod proxy_protocol;
pub(crate) mod quic;
mod reactor;
mod relay_probes;
pub(crate) mod sockets;
pub(crate) mod threads;
