//! Replaces errors of the proxy and of targets with a rule's custom error pages.

use bytes::Bytes;
use http::StatusCode;
use http::header::{
    ACCEPT, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_LENGTH,
    CONTENT_LOCATION, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED,
};
use tradewind_rules::filters::{ErrorResponse, vary_by};

use crate::exchange::body::response::ProxyBody;
use crate::exchange::{Exchange, grpc, reply};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::{self, lists};

/// Returns the rule's error page for a failure at this node, and adapts `headers` to the page.
pub(crate) fn replace_own(
    exchange: &Exchange,
    failure: RequestFailure,
    headers: &mut HeaderMap,
) -> Option<ProxyBody> {
    let page = replace(exchange, failure.status(), Some(failure.detail()), headers)?;

    // Remove a `Cache-Control` that allows caching. A site may set it for all its responses, but a
    // page about an outage must not be cached.
    if !RESTRICTIONS.iter().any(|directive| lists(headers, &CACHE_CONTROL, directive)) {
        headers.remove(CACHE_CONTROL);
    }
    Some(page)
}

/// Returns the rule's error page for a target's error. A JSON error is kept if the client asked for
/// JSON.
pub(crate) fn replace_targets(
    exchange: &Exchange,
    status: StatusCode,
    headers: &mut HeaderMap,
) -> Option<ProxyBody> {
    let is_error = status.is_client_error() || status.is_server_error();
    if !is_error || exchange.filters()?.errors.is_empty() {
        return None;
    }

    let is_json = headers.get(CONTENT_TYPE).is_some_and(|kind| headers::contains(kind, "json"));
    if is_json && reply::wants_json(&exchange.parts.headers) {
        return None;
    }

    replace(exchange, status, None, headers)
}

/// Renders the first matching error page, and adapts `headers` to it. `own_detail` describes an
/// error of this node, and is `None` for a target's error.
fn replace(
    exchange: &Exchange,
    status: StatusCode,
    own_detail: Option<&str>,
    headers: &mut HeaderMap,
) -> Option<ProxyBody> {
    let pages = &exchange.filters()?.errors;
    if pages.is_empty() || grpc::is_call(&exchange.parts) {
        return None;
    }

    let error = ErrorResponse {
        status,
        of_target: own_detail.is_none(),
        as_json: reply::wants_json(&exchange.parts.headers),
        detail: own_detail.or(status.canonical_reason()).unwrap_or("Error"),
        request_id: exchange.request_id().and_then(|id| id.to_str().ok()).unwrap_or_default(),
    };
    let page = pages.applying(&exchange.input).find_map(|filter| filter.page(&error))?;

    for name in BODY_HEADERS {
        headers.remove(name);
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(page.content_type));
    vary_by(headers, &ACCEPT);

    Some(ProxyBody::full(Bytes::from(page.body)))
}

/// The directives of `Cache-Control` that keep a shared cache from reusing a response.
const RESTRICTIONS: [&str; 4] = ["no-store", "no-cache", "private", "max-age=0"];
/// The headers that describe the replaced body, and are removed with it. `Cache-Control` stays,
/// because without it caches could store a 404 for as long as they like.
const BODY_HEADERS: [HeaderName; 7] = [
    ACCEPT_RANGES,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CONTENT_LENGTH,
    CONTENT_LOCATION,
    ETAG,
    LAST_MODIFIED,
];
