//! Requests through real traffic threads in this process, byte by byte.
//!
//! Sockets on port 0 at both ends. What the node as a whole does with requests is tested with the
//! binary; here stand the claims that need the proxy's own counters, bounds and state.

mod access_log;
mod approvals;
mod auth_bed;
mod auth_service;
mod bed;
mod bounds;
mod buffering;
mod clients;
mod compression;
mod connection_auth;
mod connections;
mod dialling;
mod draining;
mod filters;
mod forwarding;
mod framing;
mod http2;
mod http2_closed_connections;
mod http2_limits;
mod http2_request_order;
mod http2_stalled_uploads;
mod http3;
mod http3_limits;
mod http3_moves;
mod identity_headers;
mod idle_connections;
mod kept_connections;
mod limits;
mod lingering;
mod local_responses;
mod malformed_responses;
mod metrics;
mod passwords;
mod policies;
mod protection;
mod proxy_protocol;
mod records;
mod redirects;
mod refused_streams;
mod relays;
mod retries;
mod rule_changes;
mod sites;
mod spellings;
mod target_outcomes;
mod targets;
mod targets_tls;
mod timing;
mod tls;
mod translated_sites;
mod trusted_proxies;
mod tunnels;
mod unusual_heads;
