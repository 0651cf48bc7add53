//! What every process of Tradewind needs from its machine: sockets, DNS, TLS, files and an HTTP
//! client.
//!
//! This crate knows neither the rule language nor the protocols of the fleet. See [`net`] and
//! [`tls`] for connections, and [`storage`] for files. [`os`] has the code that differs between
//! operating systems.
//!
//! This crate is internal and may change in any release.

pub mod auth_failure;
pub mod dns;
pub mod http_client;
pub mod net;
pub mod os;
pub mod storage;
pub mod ticks;
pub mod tls;
