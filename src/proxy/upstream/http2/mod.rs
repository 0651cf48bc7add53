//! The client side of HTTP/2.
//!
//! The pool keeps each `connection`. `upload` sends the body of a request, `writer` keeps the order
//! of requests, `observed`, `settings` and `streams` provide what hyper and h2 do not report.
//! `liveness` decides when a silent connection is reset, which `resettable` makes possible.

pub(crate) mod connection;
mod liveness;
mod observed;
mod received;
mod resettable;
mod settings;
mod streams;
mod upload;
mod writer;

use http::header::{HOST, HeaderMap, HeaderValue, TE, TRANSFER_ENCODING};
use http::uri::{self, Authority};
use http::{Request, Uri, Version};
use tradewind_model::rule::Scheme;

use crate::transport::headers;

/// Converts a request from HTTP/1.1 to HTTP/2 (RFC 9113, section 8.3.1): Host becomes the
/// authority, and there is no Transfer-Encoding. TE may only accept trailers, and does so if the
/// client does.
pub(crate) fn rewrite<B>(request: &mut Request<B>, received: &HeaderMap, target: Scheme) {
    let host = request.headers_mut().remove(HOST);
    let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    let secure = target == Scheme::Https;
    parts.scheme = Some(if secure { uri::Scheme::HTTPS } else { uri::Scheme::HTTP });
    parts.authority = authority;
    // Cannot fail: Host was validated with the rule or the client's request.
    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    *request.version_mut() = Version::HTTP_2;
    let out = request.headers_mut();
    out.remove(TRANSFER_ENCODING);
    if headers::lists(received, &TE, "trailers") {
        out.insert(TE, HeaderValue::from_static("trailers"));
    }
}
