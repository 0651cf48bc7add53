//! The follow service, which streams rule changes to nodes. It is written by hand, because tonic's
//! generated server would encode every message again for each node.
//!
//! This module is only the gRPC plumbing. `session` implements the protocol.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_TYPE, HeaderValue};
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;
use tower::Service;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::limits;
use tradewind_proto::v1::FollowRequest;
use tradewind_proto::v1::follow_service_server::SERVICE_NAME;

use super::grpc_connection::{GrpcConnectInfo, local_ip};
use super::session::FollowSession;
use crate::shared::OrchestratorContext;

/// Serves `tradewind.v1.FollowService`.
#[derive(Clone)]
pub(crate) struct FollowServer {
    pub(crate) shared: ErasedArc<OrchestratorContext>,
}

impl NamedService for FollowServer {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for FollowServer {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<http::Response<Body>, !>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let shared = self.shared.clone();
        Box::pin(async move {
            if request.uri().path() != PATH {
                return Ok(
                    Status::unimplemented("unknown method; only Follow is supported").into_http()
                );
            }

            let (head, body) = request.into_parts();
            let most = limits::FRAME_BYTES + limits::FRAME_SLACK;
            let decoder = ProstDecoder::<FollowRequest>::default();
            let inbound = Streaming::new_request(decoder, body, None, Some(most));
            Ok(serve(shared, &head.extensions, inbound))
        })
    }
}

/// Starts a session, and returns what it sends as the body of the response.
fn serve(
    shared: ErasedArc<OrchestratorContext>,
    extensions: &http::Extensions,
    inbound: Streaming<FollowRequest>,
) -> http::Response<Body> {
    // One frame of buffer is enough. A session does not queue commits, but catches up from its
    // position in the ledger.
    let (out, frames) = mpsc::channel(1);

    let certified = extensions.get::<Caller>().and_then(Caller::certificate).cloned();
    let local = local_ip(extensions);
    let peer = extensions.get::<GrpcConnectInfo>().and_then(|info| info.peer.as_ref());
    tokio::spawn(FollowSession::new(shared, inbound, out, certified, peer.cloned(), local).run());

    let mut response = http::Response::new(Body::new(FrameBody { frames, is_over: false }));
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, grpc);
    response
}

/// A response body of frames that are already encoded. All streams share the same bytes without
/// copying them.
struct FrameBody {
    frames: mpsc::Receiver<Result<Bytes, Status>>,
    is_over: bool,
}

impl http_body::Body for FrameBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, !>>> {
        if self.is_over {
            return Poll::Ready(None);
        }

        let status = match std::task::ready!(self.frames.poll_recv(context)) {
            Some(Ok(frame)) => return Poll::Ready(Some(Ok(http_body::Frame::data(frame)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };

        self.is_over = true;
        let mut trailers = HeaderMap::new();
        // This fails only if the status details are not a valid header value.
        let _ = status.add_header(&mut trailers);
        Poll::Ready(Some(Ok(http_body::Frame::trailers(trailers))))
    }
}

const PATH: &str = "/tradewind.v1.FollowService/Follow";
