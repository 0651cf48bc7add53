//! Lets an HTTP/2 client finish a request whose body the handler has not read.
//!
//! Hyper would otherwise reset the stream after the response. curl 7 then reports a stream error
//! and hides the response, which says why the request was refused.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::response::Response;
use http::{Request, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use tower::ServiceExt;
use tradewind_model::lock::Locked;

/// How long a response waits for the rest of its request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Gets the router's response, and discards the rest of an HTTP/2 request before returning it.
pub(super) async fn respond(router: Router, request: Request<Incoming>) -> Result<Response, !> {
    if request.version() != Version::HTTP_2 || request.body().is_end_stream() {
        return router.oneshot(request.map(axum::body::Body::new)).await;
    }

    let (head, body) = request.into_parts();
    let mut body = SharedBody(Arc::new(Mutex::new(body)));
    let request = Request::from_parts(head, axum::body::Body::new(body.clone()));
    let response = router.oneshot(request).await;

    let is_abandoned = Arc::strong_count(&body.0) == 1;
    if is_abandoned && !body.is_end_stream() {
        let discard = async { while let Some(Ok(_)) = body.frame().await {} };
        // A client that takes longer gets the response and the reset.
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
    }
    response
}

/// A request body that can still be read after the handler has dropped its copy.
#[derive(Clone)]
struct SharedBody(Arc<Mutex<Incoming>>);

impl Body for SharedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        Pin::new(&mut *self.0.locked()).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.locked().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.locked().size_hint()
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::post;
    use http::StatusCode;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::time::Instant;
    use tokio_stream::StreamExt;

    use super::*;

    /// Posts a body that follows its head after `delay`. Returns the status, and when it came.
    async fn post_late(path: &str, delay: Duration) -> (StatusCode, Duration) {
        let router = Router::new()
            .route("/refuses", post(|| async { StatusCode::FORBIDDEN }))
            .route("/reads", post(|body: String| async move { assert_eq!(body, "late") }));
        let service = hyper::service::service_fn(move |request| respond(router.clone(), request));

        let (near, far) = tokio::io::duplex(4096);
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(far), service));
        let client = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let (mut sender, connection) = client.handshake(TokioIo::new(near)).await.unwrap();
        tokio::spawn(connection);

        let chunks = tokio_stream::once("late").then(move |chunk| async move {
            tokio::time::sleep(delay).await;
            Ok::<_, !>(chunk)
        });
        let body = axum::body::Body::from_stream(chunks);
        let request = Request::post(format!("http://node{path}")).body(body).unwrap();

        let start = Instant::now();
        let response = sender.send_request(request).await.unwrap();
        (response.status(), start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn error_response_waits_for_end_of_request_body() {
        let delay = DISCARD_TIMEOUT / 10;
        assert_eq!(post_late("/refuses", delay).await, (StatusCode::FORBIDDEN, delay));
    }

    #[tokio::test(start_paused = true)]
    async fn error_response_stops_waiting_for_slow_client() {
        let delay = DISCARD_TIMEOUT * 10;
        assert_eq!(post_late("/refuses", delay).await, (StatusCode::FORBIDDEN, DISCARD_TIMEOUT));
    }

    #[tokio::test(start_paused = true)]
    async fn handler_reads_slow_body_without_extra_delay() {
        let delay = DISCARD_TIMEOUT * 10;
        assert_eq!(post_late("/reads", delay).await, (StatusCode::OK, delay));
    }
}
