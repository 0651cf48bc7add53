//! Requests through real traffic threads in this process, byte by byte.
//!
//! Both ends use sockets on port 0. The behaviour of a whole node is tested with the binary;
//! the tests here need the proxy's own counters, limits and state.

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
