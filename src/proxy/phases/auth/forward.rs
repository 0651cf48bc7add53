//! Forward authentication: an auth service decides about each request, in a sub-request.

use std::pin::Pin;
use std::sync::Arc;

use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT,
    HeaderName, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE,
    IF_UNMODIFIED_SINCE, RANGE, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::PathAndQuery;
use http::{Method, Response, StatusCode, Version};
use http_body::Body;

use super::state::{AuthState, CopiedHeaders};
use crate::filters::ForwardAuth;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::reply::Reply;
use crate::proxy::forward::attempts;
use crate::proxy::transport::failure::Failure;

/// Asks the auth service, unless its consent is remembered. The client gets any response of the
/// service that is no success.
pub(super) async fn check(
    state: &AuthState,
    settings: &ForwardAuth,
    exchange: &mut Exchange,
) -> Result<(), Reply> {
    let clock = exchange.worker.clock;
    let key = (!settings.remembered.is_zero()).then(|| consent_key(state, settings, exchange));
    if let Some(headers) = key.as_ref().and_then(|key| state.consent(key, clock.now())) {
        copy(&headers, exchange);
        return Ok(());
    }
    let response = ask_service(settings, exchange).await?;
    if !response.status().is_success() {
        return Err(response.into());
    }
    let (head, body) = response.into_parts();
    let copied = settings.copied.iter().flat_map(|name| {
        let values: Vec<Option<HeaderValue>> =
            head.headers.get_all(name).iter().cloned().map(Some).collect();
        // Without a value, the client's own header must not remain.
        let values = if values.is_empty() { vec![None] } else { values };
        values.into_iter().map(|value| (name.clone(), value))
    });
    let copied: Arc<CopiedHeaders> = Arc::new(copied.collect());
    copy(&copied, exchange);
    if let Some(key) = key {
        state.remember_consent(key, copied, clock.now() + settings.remembered);
    }
    read_to_end(body).await;
    Ok(())
}

/// A digest of everything that a remembered consent depends on.
fn consent_key(state: &AuthState, settings: &ForwardAuth, exchange: &Exchange) -> [u8; 32] {
    let [authorization, cookies] = [AUTHORIZATION, COOKIE].map(|name| {
        let values = exchange.parts.headers.get_all(name).iter().map(HeaderValue::as_bytes);
        values.collect::<Vec<_>>().join(&b"\n"[..])
    });
    let rule = settings.rule.as_str().as_bytes();
    let host = exchange.url().authority.whole.as_bytes();
    state.key(&[rule, settings.path.as_bytes(), host, &authorization, &cookies])
}

/// Sends the service a GET that describes the request. If that fails, nobody is let in.
async fn ask_service(
    settings: &ForwardAuth,
    exchange: &Exchange,
) -> Result<Response<ProxyBody>, Failure> {
    let route = exchange.worker.routes.load().route(&settings.rule).cloned();
    let route = route
        .filter(|route| !route.payload.upstreams.is_empty())
        .ok_or(Failure::AuthUnavailable)?;
    let service_path = settings.path.parse::<PathAndQuery>().map_err(|_| Failure::Internal)?;
    let original = &exchange.parts;
    let mut parts = original.clone();
    parts.method = Method::GET;
    parts.version = Version::HTTP_11;
    for name in OMITTED_HEADERS {
        parts.headers.remove(name);
    }
    let mut subrequest = exchange.subrequest(parts, route);
    subrequest.outgoing.uri = service_path.into();
    let path = original.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    for (name, text) in [(FORWARDED_URI, path), (FORWARDED_METHOD, original.method.as_str())] {
        if let Ok(value) = HeaderValue::from_str(text) {
            subrequest.added_headers.push((name, value));
        }
    }
    let response = attempts::forward(&mut subrequest).await;
    let status = response.as_ref().map_or(StatusCode::SERVICE_UNAVAILABLE, Response::status);
    subrequest.recorder.respond(status);
    response.map_err(|_| Failure::AuthUnavailable)
}

/// Replaces headers of the client with those of the service.
fn copy(copied: &CopiedHeaders, exchange: &mut Exchange) {
    for (name, value) in copied {
        exchange.parts.headers.remove(name);
        exchange.added_headers.extend(value.clone().map(|value| (name.clone(), value)));
    }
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
const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
/// Headers about the body, the connection or a cached copy, which do not apply to the sub-request.
const OMITTED_HEADERS: [HeaderName; 16] = [
    ACCEPT_ENCODING,
    CONNECTION,
    CONTENT_LENGTH,
    CONTENT_TYPE,
    EXPECT,
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
    http::header::SEC_WEBSOCKET_KEY,
];
