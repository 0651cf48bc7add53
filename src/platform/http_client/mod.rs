//! The HTTP/1.1 client of the control plane. Traffic to targets uses `proxy::upstream` instead.
//!
//! `client` sends requests, with timeouts, limits and redirects. `dialer` opens connections, with
//! TLS and through `HTTPS_PROXY`; members of the cluster are dialled by the node's own connector.

pub mod client;
pub mod dialer;
pub mod service_url;
pub mod stream;
pub mod whole_body;

#[cfg(test)]
mod tests;
