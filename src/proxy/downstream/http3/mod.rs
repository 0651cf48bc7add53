//! HTTP/3 with clients, over QUIC.
//!
//! HTTP/3 is implemented here and in `transport/http3/`, so that everything a client sends is limited
//! before it is stored. `connection` serves one connection, and `stream` one request.

pub(crate) mod connection;
pub(crate) mod control;
pub(crate) mod head;
pub(crate) mod response_stream;
mod stream;
mod tunnel;
