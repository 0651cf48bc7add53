//! Shared by the other folders of the traffic path: bodies, headers, timers and frames.

pub(in crate::proxy) mod activity;
pub(in crate::proxy) mod body;
pub(crate) mod buffers;
pub(in crate::proxy) mod client_body;
pub(crate) mod delegate;
pub(in crate::proxy) mod exchange_error;
pub(in crate::proxy) mod failure;
pub(in crate::proxy) mod flow_control;
pub(in crate::proxy) mod header_presence;
pub(in crate::proxy) mod headers;
pub(in crate::proxy) mod http2_frames;
pub(in crate::proxy) mod http3;
pub(in crate::proxy) mod lent;
pub(in crate::proxy) mod loops;
pub(crate) mod node_identity;
pub(in crate::proxy) mod parent_headers;
pub(in crate::proxy) mod read_ahead;
pub(in crate::proxy) mod received_stream;
pub(in crate::proxy) mod relay_headers;
pub(in crate::proxy) mod replay;
pub(in crate::proxy) mod reused_timer;
pub(in crate::proxy) mod splice;
pub(crate) mod stall;
pub(in crate::proxy) mod tcp;
pub(in crate::proxy) mod unused_body;
pub(in crate::proxy) mod write_batch;
