//! Builds the responses that stream server-sent events.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use tokio_stream::{Stream, StreamExt};
use tradewind_control::port::event_stream::response;

/// Streams `events` after an opening comment. Each item must end with the blank line that
/// terminates an event.
pub(super) fn event_stream(events: impl Stream<Item = Bytes> + Send + 'static) -> Response {
    let hello = tokio_stream::once(Bytes::from_static(b": events of this node\n\n"));
    let events = hello.chain(events).map(Ok::<_, !>);
    response(Body::from_stream(events))
}
