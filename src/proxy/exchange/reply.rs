//! Responses that the proxy makes itself: errors and the fixed responses of rules. Redirects are in
//! `redirect`.
//!
//! Errors name their cause in `Proxy-Status` (RFC 9209), so that a 502 from this proxy is not
//! mistaken for a 502 from the target.

use std::time::SystemTime;

use bytes::Bytes;
use http::header::{
    ACCEPT, ALLOW, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderMap, HeaderName,
    HeaderValue, RETRY_AFTER,
};
use http::{Method, Response, StatusCode};
use tradewind_model::rule::Respond;

use crate::exchange::body::response::ProxyBody;
use crate::transport::failure::{Quota, RequestFailure};
use crate::transport::fields::headers::{self, FieldSink, PROXY_STATUS};

/// How a phase ends a request that no target will receive.
pub(crate) enum LocalReply {
    /// The client gets this response.
    Response(Box<Response<ProxyBody>>),
    /// The client gets the error, or the rule's page for it.
    Failure(RequestFailure),
}

impl From<Response<ProxyBody>> for LocalReply {
    fn from(response: Response<ProxyBody>) -> LocalReply {
        LocalReply::Response(Box::new(response))
    }
}

impl From<RequestFailure> for LocalReply {
    fn from(failure: RequestFailure) -> LocalReply {
        LocalReply::Failure(failure)
    }
}

/// The value of the `Allow` header. The list is not exhaustive, because the proxy also forwards
/// other methods.
pub(crate) const ALLOWED: HeaderValue =
    HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE, PATCH, OPTIONS");

/// The response to a failure.
pub(crate) fn failed(
    failure: RequestFailure,
    node: &str,
    accepts_json: bool,
) -> Response<ProxyBody> {
    let status = failure.status();
    let (kind, body) = if accepts_json {
        let body = serde_json::json!({
            "type": "about:blank",
            "title": status.canonical_reason().unwrap_or("Error"),
            "status": status.as_u16(),
            "detail": failure.detail(),
        });
        ("application/problem+json", body.to_string())
    } else {
        ("text/plain; charset=utf-8", format!("{}\n", failure.detail()))
    };

    let mut response = Response::new(ProxyBody::full(Bytes::from(body)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));

    // Add the headers that particular failures require.
    if failure == RequestFailure::MethodRefused {
        headers.insert(ALLOW, ALLOWED);
    }
    if matches!(
        failure,
        RequestFailure::RuleFull
            | RequestFailure::ClientFull
            | RequestFailure::QueueFull
            | RequestFailure::FairShare
            | RequestFailure::ShareUsed(_)
            | RequestFailure::Overloaded
            | RequestFailure::Refused
    ) {
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    if let RequestFailure::Limited(quota) = failure {
        announce_quota(quota, headers);
    }

    let mut proxy_status = format!("tradewind-{node}; error={}", failure.cause());
    if let RequestFailure::ShareUsed(_) = failure {
        proxy_status = format!("{proxy_status}; details=\"{}\"", failure.detail());
    }
    if let Ok(value) = HeaderValue::from_bytes(proxy_status.as_bytes()) {
        headers.insert(PROXY_STATUS, value);
    }

    response
}

/// Removes the body of a response to HEAD (RFC 9110, section 9.3.2), but keeps its
/// `Content-Length`.
pub(crate) fn omit_body_for_head(method: &Method, response: &mut Response<ProxyBody>) {
    if method != Method::HEAD {
        return;
    }
    let ProxyBody::Full(Some(content)) = response.body() else { return };

    let length = HeaderValue::from(content.len());
    *response.body_mut() = ProxyBody::empty();
    response.headers_mut().insert(CONTENT_LENGTH, length);
}

/// Serialises a final error response, for a connection that hyper no longer serves.
pub(crate) fn closing_response(failure: RequestFailure, node: &str) -> Vec<u8> {
    let (mut head, body) = failed(failure, node, false).into_parts();
    let ProxyBody::Full(Some(body)) = body else { return Vec::new() };

    let date = httpdate::fmt_http_date(SystemTime::now());
    if let Ok(date) = HeaderValue::from_bytes(date.as_bytes()) {
        head.headers.insert(DATE, date);
    }
    head.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    head.headers.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));

    // A `StatusCode` is displayed with its reason phrase.
    let mut out = format!("HTTP/1.1 {}\r\n", head.status).into_bytes();
    for (name, value) in &head.headers {
        out.add(name, value);
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(&body);
    out
}

/// Whether the client asks for errors in JSON.
pub(crate) fn wants_json(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accept| headers::contains(accept, "json"))
}

/// The fixed response of a rule.
pub(crate) fn fixed(rule: &Respond) -> Response<ProxyBody> {
    let mut response = Response::new(ProxyBody::full(Bytes::copy_from_slice(rule.body.as_bytes())));
    *response.status_mut() = StatusCode::from_u16(rule.status).unwrap_or(StatusCode::OK);

    let headers = response.headers_mut();
    if !rule.body.is_empty() {
        let text = HeaderValue::from_static("text/plain; charset=utf-8");
        headers.insert(CONTENT_TYPE, text);
    }

    for (name, value) in &rule.headers {
        if let (Ok(name), Ok(value)) =
            (http::HeaderName::try_from(name.as_str()), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.insert(name, value);
        }
    }

    response
}

/// Sets `Retry-After` and the headers of draft-ietf-httpapi-ratelimit-headers-10.
fn announce_quota(quota: Quota, headers: &mut HeaderMap) {
    let Quota { count, window, wait } = quota;
    headers.insert(RETRY_AFTER, HeaderValue::from(wait));

    for (name, value) in [
        (RATE_LIMIT_POLICY, format!("\"limit\";q={count};w={window}")),
        (RATE_LIMIT, format!("\"limit\";r=0;t={wait}")),
    ] {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.insert(name, value);
        }
    }
}

const RATE_LIMIT: HeaderName = HeaderName::from_static("ratelimit");
const RATE_LIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
