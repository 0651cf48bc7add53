//! Readiness checks: requests that match a `ready` rule.
//!
//! Health checkers connect to an IP address, and treat every status but 200 as a failure. Their
//! requests are therefore exempt from load shedding, the check of the TLS server name and the
//! redirect to HTTPS. These phases call `is_check` only when they are about to refuse, so other
//! requests do not pay for it.

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};

use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::exchange::url::RequestUrl;
use crate::exchange::{Exchange, url};
use crate::phases::route;
use crate::routes::active::ActiveRoute;

/// Whether the request matches a `ready` rule. This also works before admission has parsed the URL.
pub(crate) fn is_check(exchange: &Exchange) -> bool {
    let routes = exchange.worker.routes.load();
    let parts = &exchange.parts;
    let Ok(path) = url::path(&parts.uri, &parts.method) else { return false };
    if !routes.may_be_readiness_check(&path) {
        return false;
    }

    let Ok(authority) = url::authority(&parts.uri, &parts.headers, parts.version) else {
        return false;
    };
    let url = RequestUrl { scheme: exchange.scheme(), authority, path, uri: &parts.uri };
    let matched = route::rule_for(&routes, &url, &parts.method, &exchange.match_input(&url));
    matched.is_some_and(|matched| matched.route.is_ready_rule())
}

/// Ends the request with `reply`, unless the request is a readiness check.
pub(crate) fn exempt(exchange: &Exchange, reply: LocalReply) -> Result<(), LocalReply> {
    if is_check(exchange) { Ok(()) } else { Err(reply) }
}

/// The response of a `ready` rule. The request is left out of metrics and logs.
pub(super) fn respond(exchange: &Exchange, rule: &ActiveRoute) -> Response<ProxyBody> {
    exchange.recorder.omit();

    let routes = exchange.worker.routes.load();
    let (status, word) = match routes.readiness.answer(&routes, rule) {
        None => (StatusCode::OK, "ready"),
        Some(not_ready) => (StatusCode::SERVICE_UNAVAILABLE, not_ready.cause.as_str()),
    };

    let mut response = Response::new(ProxyBody::full(Bytes::from(format!("{word}\n"))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
