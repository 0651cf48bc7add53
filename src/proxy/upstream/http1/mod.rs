//! The client side of HTTP/1.1: one exchange at a time over a connection.
//!
//! The pool keeps each `connection`. `request` writes requests, `response` and `decoder` parse the
//! heads and bodies of responses with httparse, `keep_alive` limits the reuse of a connection, and
//! `upload` sends the rest of a request while the response is not read.
//! docs/internals/decisions/0009-http1-to-targets.md says why this is not hyper's client.

pub(crate) mod connection;
pub(crate) mod request;
pub(crate) mod upload;

mod decoder;
mod fields;
mod keep_alive;
mod response;
