//! What every server of Tradewind needs from its machine: sockets, DNS, TLS, files and telemetry.
//!
//! It knows neither the rule language nor the protocols of the fleet. Begin with the module of your
//! subject: [`net`] and [`tls`] for connections, [`identity`] for the fleet's CA and tokens, [`storage`]
//! for files, and [`telemetry`] for logs, metrics and traces. [`os`] has what differs between systems.
//!
//! This crate is internal and may change in any release. The crate `tradewind` has the stable API.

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
