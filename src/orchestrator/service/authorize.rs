//! Authenticates and authorises each gRPC call before its service sees it. `control/port/caller.rs`
//! defines the right that each method requires.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::header::{AUTHORIZATION, HeaderValue};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;
use tradewind_control::port::access::is_proxied;
use tradewind_control::port::caller::{Caller, required};
use tradewind_control::port::revocable_body::{MayRead, RevocableBody};
use tradewind_control::port::token::{BadCredential, PortAuthenticator};

use super::grpc_connection::GrpcConnectInfo;
use super::status;

/// Wraps a service so that it receives only authorised calls, with the `Caller` as a request
/// extension.
#[derive(Clone)]
pub(super) struct Authorized<S> {
    inner: S,
    token: PortAuthenticator,
}

impl<S> Authorized<S> {
    pub(super) fn new(inner: S, token: PortAuthenticator) -> Authorized<S> {
        Authorized { inner, token }
    }

    /// Returns a function that checks whether the caller's credential is still valid. A long-lived
    /// response ends once it is not. A node's stream gets `None`, because its session makes that
    /// check itself.
    fn may_read(&self, request: &Request<Body>, caller: &Caller) -> Option<MayRead> {
        let is_followed = request.uri().path().starts_with("/tradewind.v1.FollowService/");
        if is_followed || !matches!(caller, Caller::Known(_)) {
            return None;
        }

        let info = request.extensions().get::<GrpcConnectInfo>();
        let peer = info.and_then(|info| info.peer.clone());
        let is_exposed = info.is_some_and(|info| info.is_exposed);
        let authorization = request.headers().get(AUTHORIZATION).cloned();
        let token = self.token.clone();

        Some(Box::new(move || {
            let authorization = authorization.as_ref().map(HeaderValue::as_bytes);
            token.caller(authorization, peer.as_ref(), is_exposed).is_ok()
        }))
    }

    fn caller(&self, request: &Request<Body>) -> Result<Caller, Status> {
        if is_proxied(request.headers()) {
            let detail = "control ports do not accept requests proxied by a node";
            return Err(Status::permission_denied(detail));
        }

        let info = request.extensions().get::<GrpcConnectInfo>();
        let authorization = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let peer = info.and_then(|info| info.peer.as_ref());
        let right = required(request.method(), request.uri().path());
        let is_exposed = info.is_some_and(|info| info.is_exposed);

        match self.token.caller(authorization, peer, is_exposed) {
            Ok(caller) if caller.has(right) => {
                if let Some(info) = info {
                    info.permit.proved();
                }
                Ok(caller)
            }
            Ok(caller) => Err(Status::permission_denied(caller.refusal(right))),
            // Some methods, such as `Join`, are open to callers that have no credentials yet.
            Err(_) if Caller::Nobody.has(right) => Ok(Caller::Nobody),
            Err(why) => {
                self.token.log_refusal(info.and_then(|info| info.tcp.remote_addr()));
                Err(match why {
                    BadCredential::RevokedCertificate => {
                        status::revoked(peer.is_some_and(|it| self.token.is_drained(&it.identity)))
                    }
                    _ => Status::unauthenticated(why.as_str()),
                })
            }
        }
    }
}

impl<S: NamedService> NamedService for Authorized<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Authorized<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, !>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.caller(&request) {
            Ok(caller) => {
                let may_read = self.may_read(&request, &caller);
                request.extensions_mut().insert(caller);
                let answering = self.inner.call(request);

                Box::pin(async move {
                    let response = answering.await?;
                    let Some(may_read) = may_read else { return Ok(response) };

                    let end = Status::unauthenticated("the credential was revoked or has expired");
                    let end = end.into_http::<Body>().headers().clone();
                    Ok(response
                        .map(|body| Body::new(RevocableBody::new(body, may_read, Some(end)))))
                })
            }
            Err(status) => Box::pin(std::future::ready(Ok(status.into_http()))),
        }
    }
}
