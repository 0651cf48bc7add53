//! The server side of HTTP/1.1, HTTP/2 and HTTP/3 on the connections of clients.

pub(super) mod client_stream;
mod date;
pub(super) mod drain;
mod frame_guard;
pub(super) mod gauge;
mod head_buffer;
mod head_inspector;
pub(super) mod http1;
pub(super) mod http2;
pub(super) mod http3;
pub(super) mod lingering;
mod pause_watch;
pub(super) mod service;
pub(super) mod splicing_stream;
pub(crate) mod stall_guard;
mod streams;
mod unread_upload;
mod unreadable;
mod waiting_request;
