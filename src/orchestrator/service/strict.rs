//! Checks requests that carry rules before they are decoded.
//!
//! Generated code ignores unknown fields, so a rule of a later release would be stored without them
//! and change its meaning. Generated code also allocates all nested messages before they can be
//! counted. This layer therefore buffers such a request, and refuses it if it has unknown fields or
//! would take too much memory. Malformed messages are left to the service.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;
use tradewind_control::port::bodies::{BodyMemory, BodyReadError};
use tradewind_model::limits;
use tradewind_rules::documents::counted::check_request;
use tradewind_rules::documents::unknown_fields::request_unknown_fields;

use super::status;

/// A service that receives only requests it understands completely.
#[derive(Clone)]
pub(super) struct Strict<S> {
    inner: S,
    memory: BodyMemory,
}

impl<S> Strict<S> {
    pub(super) fn new(inner: S) -> Strict<S> {
        Strict { inner, memory: BodyMemory::new(MAX_LARGE_BODIES, limits::RULE_TEXT_BYTES) }
    }
}

impl<S: NamedService> NamedService for Strict<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for Strict<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = !>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<http::Response<Body>, !>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        // `poll_ready` was called on this instance, so this one is used; a clone takes its place.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);

        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        let Some(message) =
            CHECKED_METHODS.iter().find(|(name, _)| *name == method).map(|(_, of)| *of)
        else {
            return Box::pin(inner.call(request));
        };

        let memory = self.memory.clone();
        Box::pin(async move {
            match check(request, message, &memory).await {
                Ok(request) => inner.call(request).await,
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

/// Buffers and checks a request. The returned request has the same body, and a `HeldBody` extension
/// that reserves its share of the memory budget.
async fn check(
    request: http::Request<Body>,
    message: &'static str,
    memory: &BodyMemory,
) -> Result<http::Request<Body>, Status> {
    // Buffer the body, within the limits on time and memory.
    let (mut head, body) = request.into_parts();
    let reading =
        timeout(READ_TIMEOUT, memory.read(body, limits::RULE_TEXT_BYTES + MESSAGE_PREFIX_BYTES))
            .await;
    let reading =
        reading.map_err(|_| Status::deadline_exceeded("timed out receiving the request"))?;
    let (bytes, held) = reading.map_err(|error| {
        let detail = error.to_string();
        match error {
            // The documented limit does not include the message's prefix.
            BodyReadError::TooLarge(_) => {
                Status::out_of_range(BodyReadError::TooLarge(limits::RULE_TEXT_BYTES).to_string())
            }
            BodyReadError::Incomplete => Status::cancelled(detail),
            BodyReadError::Full | BodyReadError::Busy => Status::resource_exhausted(detail),
        }
    })?;

    // Check the message on a blocking thread, which keeps the memory reserved.
    let sent = bytes.clone();
    let held_here = held.clone();
    let checking = tokio::task::spawn_blocking(move || {
        let _held = held_here;
        let content = content(&sent);
        check_request(message, content)?;
        request_unknown_fields(message, content).map_or(Ok(()), Err)
    });
    let checked = checking.await.map_err(|_| Status::internal("failed to validate the request"))?;
    checked.map_err(|problems| status::invalid(&problems))?;

    head.extensions.insert(held);
    Ok(http::Request::from_parts(head, Body::new(Full::new(bytes))))
}

/// Returns the message in the body of a unary call. A compressed message, which the service refuses
/// anyway, yields an empty slice.
fn content(sent: &Bytes) -> &[u8] {
    match sent.split_at_checked(MESSAGE_PREFIX_BYTES) {
        Some(([0, ..], message)) => message,
        _ => &[],
    }
}

/// The methods that carry rules, each with the name of its request message.
const CHECKED_METHODS: [(&str, &str); 4] = [
    ("PutRule", "PutRuleRequest"),
    ("ApplyRules", "ApplyRulesRequest"),
    ("StageRules", "StageRulesRequest"),
    ("ValidateRules", "ValidateRulesRequest"),
];
/// The size of the prefix of a gRPC message: a compression flag and the length.
const MESSAGE_PREFIX_BYTES: usize = 5;
/// How many requests of the maximum size may be in memory at once.
const MAX_LARGE_BODIES: usize = 4;
/// How long reading a request may take, including the wait for other large requests.
const READ_TIMEOUT: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use http_body::Frame;
    use http_body_util::StreamBody;
    use tokio_stream::StreamExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unfinished_grpc_request_times_out() {
        let first = Ok::<_, !>(Frame::data(Bytes::from_static(&[1; 5])));
        let frames = tokio_stream::once(first).chain(tokio_stream::pending());
        let request = http::Request::new(Body::new(StreamBody::new(frames)));
        let memory = BodyMemory::new(1, 3 << 10);
        let refused = check(request, "PutRuleRequest", &memory).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn rejects_request_exceeding_size_limit_when_decoded() {
        // Two bytes for each write.
        let message = [0x0a, 0].repeat(8 << 20);
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let bytes = Bytes::from([&[0][..], &length, &message].concat());
        let request = http::Request::new(Body::new(Full::new(bytes)));
        let memory = BodyMemory::new(1, limits::RULE_TEXT_BYTES);
        let refused = check(request, "ApplyRulesRequest", &memory).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
        assert!(refused.message().contains("split it into smaller requests"), "{refused}");
    }
}
