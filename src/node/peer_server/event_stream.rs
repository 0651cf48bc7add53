//! The streams of server-sent events of a node, which begin with a comment.

use std::convert::Infallible;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use tokio_stream::{Stream, StreamExt};
use tradewind_control::port::event_stream::response;

/// Server-sent events, each with the empty line after it.
pub(super) fn event_stream(events: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let hello = tokio_stream::once(Bytes::from_static(b": events of this node\n\n"));
    let events = hello.chain(events).map(Ok::<_, Infallible>);
    response(Body::from_stream(events))
}
