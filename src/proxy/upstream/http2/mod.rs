//! The client side of HTTP/2.
//!
//! - `connection` is what the pool keeps, and `driver` performs its I/O through `layers`.
//! - `exchange` sends one request. `upload` sends its body, `sent_copy` keeps that for a retry, and
//!   `received` reads the response body.
//! - `cookies` splits a cookie that is too long for one field.
//! - `observed`, `settings` and `streams` track state that h2 does not report.
//! - `pings` probes a silent target.
//! - `bulk` detects large transfers that occupy a connection.
//! - `liveness` decides when to reset a silent connection, and `resettable` performs the reset.

mod bulk;
pub(crate) mod connection;
mod cookies;
mod driver;
pub(crate) mod exchange;
mod layers;
mod line_quality;
mod liveness;
mod observed;
mod pings;
mod read_buffer;
mod received;
mod resettable;
mod sent_copy;
mod settings;
mod streams;
mod upload;

use http::header::{HOST, HeaderMap, HeaderName, HeaderValue, TE};
use http::uri::{self, Authority};
use http::{Request, Uri, Version};
use tradewind_model::rule::Scheme;

use crate::transport::fields::headers;
use crate::upstream::head_size::HeadSize;

/// Converts a request from HTTP/1.1 to HTTP/2 (RFC 9113, section 8.3.1).
///
/// Host becomes the authority, and connection-specific fields are removed. `TE: trailers` is sent
/// if the client accepts trailers. Returns the size of the head if it is unusually large.
pub(crate) fn rewrite<B>(
    request: &mut Request<B>,
    received: &HeaderMap,
    target: Scheme,
) -> Option<HeadSize> {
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
    while let Some((name, _)) = out.iter().find(|(name, value)| is_connection_field(name, value)) {
        out.remove(name.clone());
    }
    if headers::lists(received, &TE, "trailers") {
        out.insert(TE, HeaderValue::from_static("trailers"));
    }

    // Only a large head can have a cookie that needs splitting.
    HeadSize::if_large(request)?;
    cookies::split_large(request.headers_mut());
    HeadSize::if_large(request)
}

/// Whether h2 would refuse a request for this field (RFC 9113, section 8.2.2).
fn is_connection_field(name: &HeaderName, value: &HeaderValue) -> bool {
    match name.as_str() {
        "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade" => true,
        "te" => value != "trailers",
        _ => false,
    }
}
