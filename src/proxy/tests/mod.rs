//! Requests through real traffic threads in this process, byte by byte.
//!
//! Sockets on port 0 at both ends. What the node as a whole does with requests is tested with the
//! binary; here stand the claims that need the proxy's own counters, bounds and state.

mod access;
mod balance;
mod cache;
mod downstream;
pub(crate) mod link;
mod messages;
mod relays;
mod rules;
mod telemetry;
pub(crate) mod test_proxy;
pub(crate) mod upstream;
