//! The bodies, headers, timers and frames that the other folders of the request path share.

pub(crate) mod activity;
pub(crate) mod bodies;
pub mod buffers;
pub(crate) mod cuts;
pub(crate) mod displaceable;
pub(crate) mod exchange_error;
pub mod failure;
pub(crate) mod fair_queue;
pub(crate) mod fields;
pub(crate) mod flow_control;
pub(crate) mod handshake_queue;
pub(crate) mod http2_frames;
pub(crate) mod http3;
pub(crate) mod lent;
pub mod node_identity;
pub(crate) mod outbox;
pub(crate) mod proxy_header;
pub(crate) mod received_stream;
pub(crate) mod reused_timer;
pub mod rule_shares;
pub(crate) mod share;
pub(crate) mod splice;
pub(crate) mod stall;
mod stall_limit;
pub mod stalls;
pub(crate) mod upload_stall;
