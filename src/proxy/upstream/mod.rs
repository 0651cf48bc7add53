//! Connections to targets: DNS, TCP, TLS, the connection pool, and the client side of HTTP/1.1 and
//! HTTP/2.

pub(crate) mod connection_auth;
mod detour;
pub mod dial;
pub(crate) mod endpoint;
pub(crate) mod head_size;
pub(crate) mod http1;
pub(crate) mod http2;
pub mod idle_budget;
mod idle_connection;
pub(crate) mod idle_limit;
pub(crate) mod names;
pub mod parents;
pub(crate) mod path;
pub(crate) mod path_changes;
pub(crate) mod pool;
pub mod relay_probe;
mod relay_stream;
pub mod relays;
pub(crate) mod remote;
pub mod resolve;
pub(crate) mod round_trips;
pub(crate) mod seen_certificates;
pub(crate) mod shared_tests;
pub(crate) mod sharing;
pub(crate) mod silence;
pub(crate) mod stream;
pub(crate) mod target_paths;
pub mod tls;
pub(crate) mod warmth;
