//! Shared by the other folders of the traffic path: bodies, headers, timers and frames.

pub(crate) mod activity;
pub(crate) mod body;
pub mod buffers;
pub(crate) mod client_body;
pub(crate) mod cuts;
pub(crate) mod exchange_error;
pub mod failure;
pub(crate) mod flow_control;
pub(crate) mod header_presence;
pub(crate) mod headers;
pub(crate) mod http2_frames;
pub(crate) mod http3;
pub(crate) mod lent;
pub(crate) mod loops;
pub mod node_identity;
pub(crate) mod parent_headers;
pub(crate) mod proxy_header;
pub(crate) mod read_ahead;
pub(crate) mod received_stream;
pub(crate) mod relay_headers;
pub(crate) mod replay;
pub(crate) mod reused_timer;
pub(crate) mod splice;
pub mod stall;
mod stall_limit;
pub(crate) mod unused_body;
pub(crate) mod write_batch;
