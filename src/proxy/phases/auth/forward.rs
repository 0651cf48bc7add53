//! Forward authentication: an auth service decides about each request, in a sub-request.

use std::pin::Pin;
use std::sync::Arc;

use http::header::HeaderValue;
use http::uri::PathAndQuery;
use http::{HeaderMap, Response, StatusCode};
use http_body::Body;

use super::approval::ApprovalKeys;
use super::identity::Identity;
use super::service_request::ServiceRequest;
use super::state::AuthState;
use crate::filters::ForwardAuth;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::reply::Reply;
use crate::proxy::forward::attempts;
use crate::proxy::routes::active::ActiveRoute;
use crate::proxy::transport::failure::Failure;

/// Asks the auth service, unless its approval is remembered. The client gets any response of the
/// service that is no success.
pub(super) async fn check(
    state: &AuthState,
    settings: &ForwardAuth,
    exchange: &Exchange,
) -> Result<Identity, Reply> {
    let service = exchange.worker.routes.load().route(&settings.rule).cloned();
    let service = service
        .filter(|route| !route.payload.upstreams.is_empty())
        .ok_or(Failure::AuthUnavailable)?;
    let request = ServiceRequest::about(exchange)?;
    let asked_at = exchange.worker.clock.now();
    let keys = ApprovalKeys::of(state, settings, &service, &request, exchange);
    if let Some(identity) = keys.as_ref().and_then(|keys| keys.find(state, asked_at)) {
        return Ok(identity);
    }
    let response = ask_service(settings, service, request, exchange).await?;
    if !response.status().is_success() {
        return Err(response.into());
    }
    let (head, body) = response.into_parts();
    let identity = copied_headers(settings, &head.headers);
    if let Some(keys) = keys {
        let key = keys.for_approval(settings, &head.headers);
        let now = exchange.worker.clock.now();
        state.approvals.insert(key, identity.clone(), now, settings.remembered);
    }
    read_to_end(body).await;
    Ok(identity)
}

/// Sends the request to the service. If that fails, nobody is let in.
async fn ask_service(
    settings: &ForwardAuth,
    service: Arc<ActiveRoute>,
    request: ServiceRequest,
    exchange: &Exchange,
) -> Result<Response<ProxyBody>, Failure> {
    let service_path = settings.path.parse::<PathAndQuery>().map_err(|_| Failure::Internal)?;
    let mut subrequest = request.into_subrequest(exchange, service);
    subrequest.outgoing.uri = service_path.into();
    let response = attempts::forward(&mut subrequest).await;
    let status = response.as_ref().map_or(StatusCode::SERVICE_UNAVAILABLE, Response::status);
    subrequest.recorder.respond(status);
    response.map_err(|_| Failure::AuthUnavailable)
}

/// The headers of the service's response that the target gets.
fn copied_headers(settings: &ForwardAuth, response: &HeaderMap) -> Identity {
    let mut identity = Identity::new();
    for name in &settings.copied {
        // A clone that is remembered would keep the whole buffer of the connection in memory.
        let values = response.get_all(name).iter();
        let copies = values.filter_map(|value| HeaderValue::from_bytes(value.as_bytes()).ok());
        identity.extend(copies.map(|value| (name.clone(), value)));
    }
    identity
}

/// Reads the rest of a short response, so that its connection is used again.
async fn read_to_end(mut body: ProxyBody) {
    let mut read = 0;
    while read < MAX_DISCARDED_BYTES {
        let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        let Some(Ok(frame)) = frame else { return };
        read += frame.data_ref().map_or(0, bytes::Bytes::len);
    }
}

/// Reading more of a response costs more than a new connection.
const MAX_DISCARDED_BYTES: usize = 64 << 10;
