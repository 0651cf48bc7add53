//! Own pages in place of errors, where a rule has them: of errors of the proxy itself, and of those that a
//! target responds with.

use bytes::Bytes;
use http::StatusCode;
use http::header::{
    ACCEPT, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_LENGTH,
    CONTENT_LOCATION, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED,
};
use tradewind_rules::filters::{ErrorResponse, vary_by};

use crate::exchange::body::response::ProxyBody;
use crate::exchange::{Exchange, grpc, reply};
use crate::transport::failure::Failure;
use crate::transport::headers::lists;

/// Replaces the body of an error of this node with the rule's page for it, and sets the headers.
pub(crate) fn replace_own(
    exchange: &Exchange,
    failure: Failure,
    headers: &mut HeaderMap,
) -> Option<ProxyBody> {
    let page = replace(exchange, failure.status(), Some(failure.detail()), headers)?;
    // A lifetime that a site gives to all its responses is not meant for a page about an outage.
    if !RESTRICTIONS.iter().any(|directive| lists(headers, &CACHE_CONTROL, directive)) {
        headers.remove(CACHE_CONTROL);
    }
    Some(page)
}

/// Replaces the body of a target's error. An error in JSON stays if the client asked for JSON.
pub(crate) fn replace_targets(
    exchange: &Exchange,
    status: StatusCode,
    headers: &mut HeaderMap,
) -> Option<ProxyBody> {
    let is_error = status.is_client_error() || status.is_server_error();
    if !is_error || exchange.filters()?.errors.is_empty() {
        return None;
    }
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    if kind.is_some_and(|kind| kind.contains("json")) && reply::wants_json(&exchange.parts.headers)
    {
        return None;
    }
    replace(exchange, status, None, headers)
}

/// `own_detail` describes an error of this node, and is `None` for an error of a target.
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
    for name in OF_THE_BODY {
        headers.remove(name);
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(page.content_type));
    vary_by(headers, &ACCEPT);
    Some(ProxyBody::full(Bytes::from(page.body)))
}

/// The directives of `Cache-Control` that keep a shared cache from reusing a response.
const RESTRICTIONS: [&str; 4] = ["no-store", "no-cache", "private", "max-age=0"];
/// Fields that describe the body that is replaced. `Cache-Control` is about the whole response, and
/// without it caches would store a 404 for as long as they like.
const OF_THE_BODY: [HeaderName; 7] = [
    ACCEPT_RANGES,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CONTENT_LENGTH,
    CONTENT_LOCATION,
    ETAG,
    LAST_MODIFIED,
];
