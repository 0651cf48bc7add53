//! Builds one client's response from a shared response. Handles conditional requests, HEAD, ranges
//! and `Age`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AGE, CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderValue, SET_COOKIE};
use http::{Method, Response, StatusCode};

use super::bodies;
use super::range::{self, Requested};
use super::store::CacheEntry;
use crate::cache::policy::conditions;
use crate::exchange::Exchange;
use crate::exchange::body::response::{CacheSource, ProxyBody};

/// Where the body of a response comes from.
pub(super) enum ResponseContent {
    Stored(Arc<CacheEntry>),
    /// A whole body that is still arriving. It was fetched without the client's conditional headers
    /// and range.
    Arriving(CacheSource),
    /// An unstored response to the client's own request, which is passed on unchanged.
    Unshared(ProxyBody),
}

pub(super) struct ClientResponse {
    pub(super) response: Response<ProxyBody>,
    /// The stored entry, if the response carries its whole body.
    pub(super) entry: Option<Arc<CacheEntry>>,
    pub(super) sliced: Option<Sliced>,
}

/// A large response that is stored in slices: the entry that holds its head, and the byte range to
/// send. `sliced_body` builds the body from them.
pub(super) type Sliced = Box<(Arc<CacheEntry>, Range<usize>)>;

pub(super) fn from_entry(
    exchange: &Exchange,
    entry: Arc<CacheEntry>,
    age: Duration,
) -> ClientResponse {
    let headers = with_age(&entry.headers, age);
    respond(exchange, entry.status, headers, ResponseContent::Stored(entry))
}

pub(super) fn with_age(shared: &HeaderMap, age: Duration) -> HeaderMap {
    let mut headers = shared.clone();
    headers.insert(AGE, HeaderValue::from(age.as_secs()));
    headers
}

/// Builds a client's response. The request's conditional headers and range apply unless the content
/// is `Unshared`.
pub(super) fn respond(
    exchange: &Exchange,
    status: StatusCode,
    headers: HeaderMap,
    content: ResponseContent,
) -> ClientResponse {
    let body = match content {
        ResponseContent::Unshared(body) => bodies::unshared(exchange, body),
        _ if conditions::is_not_modified(&exchange.parts.headers, status, &headers) => {
            if exchange.client.node().is_some() {
                // A child node needs all headers to update its entry, including the purge tags.
                let mut head = headers;
                head.remove(CONTENT_LENGTH);
                return without_body(exchange, StatusCode::NOT_MODIFIED, head);
            }

            let mut head = conditions::not_modified_head(&headers);
            // Keep `Set-Cookie` in the 304. Only a response that is not stored can have this
            // header.
            for cookie in headers.get_all(SET_COOKIE) {
                head.append(SET_COOKIE, cookie.clone());
            }
            return without_body(exchange, StatusCode::NOT_MODIFIED, head);
        }
        ResponseContent::Stored(entry) => return from_stored(exchange, status, headers, entry),
        ResponseContent::Arriving(source) => {
            return from_arriving(exchange, status, headers, source);
        }
    };

    ClientResponse::of(status, headers, body)
}

fn from_stored(
    exchange: &Exchange,
    status: StatusCode,
    mut headers: HeaderMap,
    entry: Arc<CacheEntry>,
) -> ClientResponse {
    let sliced_length = entry.sliced_length();
    let length = sliced_length.unwrap_or(entry.body().len());
    if status != StatusCode::NO_CONTENT {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }

    if exchange.parts.method == Method::HEAD {
        return without_body(exchange, status, headers);
    }

    // Send the requested range or the whole body. A body in slices is attached later.
    let (status, part) = apply_range(exchange, status, &mut headers, length);
    match part {
        part if sliced_length.is_some() && part != Some(0..0) => {
            let sliced = Some(Box::new((entry, part.unwrap_or(0..length))));
            ClientResponse {
                sliced,
                ..ClientResponse::of(status, headers, ProxyBody::full(Bytes::new()))
            }
        }
        Some(part) => {
            ClientResponse::of(status, headers, bodies::stored(exchange, entry.body().slice(part)))
        }
        None => {
            let body = bodies::stored(exchange, entry.body().clone());
            ClientResponse { entry: Some(entry), ..ClientResponse::of(status, headers, body) }
        }
    }
}

/// Builds a response from a body that is still arriving. `Range` is ignored if the body's length is
/// unknown.
fn from_arriving(
    exchange: &Exchange,
    status: StatusCode,
    mut headers: HeaderMap,
    source: CacheSource,
) -> ClientResponse {
    let length = source.size_hint().exact().unwrap_or(0) as usize;
    let (status, source) = match apply_range(exchange, status, &mut headers, length) {
        (status, Some(part)) => (status, bodies::part(source, part)),
        (status, None) => (status, source),
    };
    ClientResponse::of(status, headers, bodies::streamed(exchange, source))
}

/// Adapts the response headers to the request's `Range`. Returns the status and the byte range to
/// send, or no range for the whole body.
#[inline]
fn apply_range(
    exchange: &Exchange,
    status: StatusCode,
    headers: &mut HeaderMap,
    length: usize,
) -> (StatusCode, Option<Range<usize>>) {
    let request = &exchange.parts.headers;
    match range::requested(request, length) {
        Requested::Whole => (status, None),
        _ if status != StatusCode::OK || !conditions::range_applies(request, headers) => {
            (status, None)
        }
        Requested::Partial(part) => {
            headers.insert(CONTENT_RANGE, range::content_range(&part, length));
            headers.insert(CONTENT_LENGTH, HeaderValue::from(part.len()));
            (StatusCode::PARTIAL_CONTENT, Some(part))
        }
        Requested::Unsatisfiable => {
            let text = HeaderValue::from_bytes(format!("bytes */{length}").as_bytes());
            *headers = text.map(|text| (CONTENT_RANGE, text)).into_iter().collect();
            (StatusCode::RANGE_NOT_SATISFIABLE, Some(0..0))
        }
    }
}

fn without_body(exchange: &Exchange, status: StatusCode, headers: HeaderMap) -> ClientResponse {
    ClientResponse::of(status, headers, bodies::stored(exchange, Bytes::new()))
}

impl ClientResponse {
    fn of(status: StatusCode, headers: HeaderMap, body: ProxyBody) -> ClientResponse {
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        ClientResponse { response, entry: None, sliced: None }
    }
}
