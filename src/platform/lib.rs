//! What every server of Tradewind needs from its machine: sockets, DNS, TLS, files and telemetry.
//!
//! Knows neither the rule language nor the protocols of the fleet.

pub mod dns;
pub mod http_client;
pub mod identity;
pub mod net;
pub mod storage;
pub mod telemetry;
pub mod tls;
