//! Requests and responses keep their meaning on the way through the proxy.

mod early_hints;
mod forwarding;
mod framing;
mod local_responses;
mod loops;
#[cfg(target_os = "linux")]
mod splicing;
pub(super) mod tunnels;
mod unusual_heads;
