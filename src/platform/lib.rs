//! What every server of Tradewind needs from its machine: sockets, DNS, TLS, files and telemetry.
//!
//! This crate knows neither the rule language nor the protocols of the fleet. See [`net`] and
//! [`tls`] for connections, [`identity`] for the fleet's CA and tokens, [`storage`] for files, and
//! [`telemetry`] for logs, metrics and traces. [`os`] has the code that differs between operating
//! systems.
//!
//! This crate is internal and may change in any release.

pub mod auth_failure;
pub mod dns;
pub mod http_client;
pub mod identity;
pub mod net;
pub mod os;
pub mod storage;
pub mod telemetry;
pub mod ticks;
pub mod tls;
