//! Responses that are streams of server-sent events.

use axum::body::Body;
use axum::response::{IntoResponse, Response};

/// A response whose events no cache keeps and no proxy holds back.
pub fn response(events: Body) -> Response {
    let headers = [
        ("content-type", "text/event-stream"),
        ("cache-control", "no-store"),
        ("x-accel-buffering", "no"),
    ];
    (headers, events).into_response()
}
