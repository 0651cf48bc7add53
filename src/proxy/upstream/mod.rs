//! Connections to targets: DNS, TCP, TLS, the connection pool, and the client side of HTTP/1.1 and
//! HTTP/2.

pub(in crate::proxy) mod addresses;
pub(in crate::proxy) mod connection_auth;
pub(crate) mod dial;
pub(crate) mod distance;
pub(in crate::proxy) mod endpoint;
pub(crate) mod happy_eyeballs;
pub(in crate::proxy) mod http1;
pub(in crate::proxy) mod http2;
pub(crate) mod idle_budget;
mod idle_connection;
pub(crate) mod idle_limit;
pub(crate) mod known_addresses;
pub(crate) mod parents;
pub(crate) mod pool;
pub(crate) mod relay_outcome;
pub(crate) mod relay_probe;
mod relay_stream;
pub(crate) mod relays;
pub(crate) mod resolve;
pub(crate) mod round_trips;
pub(crate) mod seen_certificates;
pub(in crate::proxy) mod stream;
pub(crate) mod tls;
