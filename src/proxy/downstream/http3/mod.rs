//! HTTP/3 with clients, over QUIC.
//!
//! HTTP/3 is implemented here and in `transport/http3/`, so that everything a client sends is limited
//! before it is stored. `connection` serves one connection, and `stream` one request.

pub(in crate::proxy) mod connection;
pub(in crate::proxy) mod control;
pub(in crate::proxy) mod head;
pub(in crate::proxy) mod response_stream;
mod stream;
mod tunnel;
