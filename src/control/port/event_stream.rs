//! Responses that are streams of server-sent events.

use axum::body::Body;
use axum::response::{IntoResponse, Response};

/// Builds an event stream response, with headers that disable caching and proxy buffering.
pub fn response(events: Body) -> Response {
    let headers = [
        ("content-type", "text/event-stream"),
        ("cache-control", "no-store"),
        ("x-accel-buffering", "no"),
    ];
    (headers, events).into_response()
}
