//! Listening sockets, the traffic threads, and what precedes HTTP on a connection: the PROXY
//! protocol and TLS.

mod connection;
mod detours;
mod handshake;
pub(crate) mod hello;
mod passthrough;
mod postgres;
pub(crate) mod proxy_protocol;
pub mod quic;
mod reactor;
mod relay_probes;
mod room;
pub mod threads;
