//! Makes one client's response from a shared one: conditions, HEAD, ranges and `Age`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AGE, CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderValue, SET_COOKIE};
use http::{Method, Response, StatusCode};
use tradewind_routing::cache::conditions;

use super::bodies;
use super::range::{self, Requested};
use super::shared_body::Reader;
use super::store::Entry;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;

/// Where the body of a response comes from.
pub(super) enum Content {
    Stored(Arc<Entry>),
    Arriving(Reader),
    /// A response that may not be stored. The client gets it as the target has sent it.
    Unshared(ProxyBody),
}

/// A response for one client.
pub(super) struct Delivery {
    pub(super) response: Response<ProxyBody>,
    /// The entry whose whole body the response has.
    pub(super) entry: Option<Arc<Entry>>,
}

/// The response from an entry of this age.
pub(super) fn from_entry(exchange: &Exchange, entry: Arc<Entry>, age: Duration) -> Delivery {
    let headers = with_age(&entry.headers, age);
    respond(exchange, entry.status, headers, Content::Stored(entry))
}

/// A copy of a shared head, with its age.
pub(super) fn with_age(shared: &HeaderMap, age: Duration) -> HeaderMap {
    let mut headers = shared.clone();
    headers.insert(AGE, HeaderValue::from(age.as_secs()));
    headers
}

/// The response with this head and content, or as much of it as the request asks for.
pub(super) fn respond(
    exchange: &Exchange,
    status: StatusCode,
    headers: HeaderMap,
    content: Content,
) -> Delivery {
    let body = match content {
        Content::Unshared(body) => bodies::unshared(exchange, body),
        _ if conditions::is_not_modified(&exchange.parts.headers, status, &headers) => {
            if exchange.client.node().is_some() {
                // The other node updates its entry with all fields, including the tags for purges.
                let mut head = headers;
                head.remove(CONTENT_LENGTH);
                return without_body(exchange, StatusCode::NOT_MODIFIED, head);
            }
            let mut head = conditions::not_modified_head(&headers);
            // Only a response that is not stored has any.
            for cookie in headers.get_all(SET_COOKIE) {
                head.append(SET_COOKIE, cookie.clone());
            }
            return without_body(exchange, StatusCode::NOT_MODIFIED, head);
        }
        Content::Stored(entry) => return from_stored(exchange, status, headers, entry),
        Content::Arriving(reader) => bodies::streamed(exchange, Box::pin(reader)),
    };
    Delivery::of(status, headers, body)
}

fn from_stored(
    exchange: &Exchange,
    status: StatusCode,
    mut headers: HeaderMap,
    entry: Arc<Entry>,
) -> Delivery {
    let (request, length) = (&exchange.parts.headers, entry.body().len());
    if status != StatusCode::NO_CONTENT {
        headers.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }
    if exchange.parts.method == Method::HEAD {
        return without_body(exchange, status, headers);
    }
    let requested = range::requested(request, length);
    let is_cut = requested != Requested::Whole
        && status == StatusCode::OK
        && conditions::range_applies(request, &headers);
    match requested {
        Requested::Part(part) if is_cut => {
            let text = format!("bytes {}-{}/{length}", part.start, part.end - 1);
            headers.extend(HeaderValue::try_from(text).map(|text| (CONTENT_RANGE, text)));
            headers.insert(CONTENT_LENGTH, HeaderValue::from(part.len()));
            let body = bodies::stored(exchange, entry.body().slice(part));
            Delivery::of(StatusCode::PARTIAL_CONTENT, headers, body)
        }
        Requested::Unsatisfiable if is_cut => {
            let text = HeaderValue::try_from(format!("bytes */{length}"));
            let head = text.map(|text| (CONTENT_RANGE, text)).into_iter().collect();
            without_body(exchange, StatusCode::RANGE_NOT_SATISFIABLE, head)
        }
        _ => {
            let body = bodies::stored(exchange, entry.body().clone());
            Delivery { entry: Some(entry), ..Delivery::of(status, headers, body) }
        }
    }
}

fn without_body(exchange: &Exchange, status: StatusCode, headers: HeaderMap) -> Delivery {
    Delivery::of(status, headers, bodies::stored(exchange, Bytes::new()))
}

impl Delivery {
    fn of(status: StatusCode, headers: HeaderMap, body: ProxyBody) -> Delivery {
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Delivery { response, entry: None }
    }
}
