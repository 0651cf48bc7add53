//! Connections from clients: protocols, TLS and limits.

mod batched_writes;
mod bounds;
mod buffering;
pub(super) mod draining;
mod forged_forwarding;
pub(super) mod http2;
mod http2_limits;
mod http2_lingering;
pub(super) mod http3;
mod http3_limits;
mod http3_moves;
mod idle_connections;
mod impatient_clients;
mod key_exchange;
mod lingering;
pub(super) mod passthrough;
mod ports;
mod proxy_protocol;
mod tcp;
pub(super) mod tls;
mod trusted_proxies;
mod unread_uploads;
