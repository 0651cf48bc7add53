//! The header fields that are stored with a response, and their update by a 304 (RFC 9111, section 3).
//!
//! Values are copied, because a received value keeps the whole read buffer of its connection alive.

use std::time::{Duration, UNIX_EPOCH};

use http::header::{
    AGE, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, DATE, ETAG, PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use tradewind_model::moment::WallTime;

/// Headers that are not stored, because they belong to one request or one hop.
const UNSTORED_FIELDS: [HeaderName; 4] = [
    HeaderName::from_static("x-request-id"),
    HeaderName::from_static("proxy-authentication-info"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
];
/// The fields that describe the stored bytes, which a 304 does not change.
const BODY_FIELDS: [HeaderName; 3] = [CONTENT_LENGTH, CONTENT_ENCODING, CONTENT_RANGE];
/// The last second that a date can express, in the year 9999.
const LAST_DATE: Duration = Duration::from_secs(253_402_300_799);

/// Copies the headers of a response for storage. Adds `wall` as the `Date` if there is none.
pub fn copy(response: &HeaderMap, wall: WallTime) -> HeaderMap {
    let mut stored = HeaderMap::with_capacity(response.keys_len() + 1);
    for (name, value) in response.iter().filter(|(name, _)| !UNSTORED_FIELDS.contains(name)) {
        // This cannot fail, because the bytes come from a valid header value.
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            stored.append(name, value);
        }
    }

    if !stored.contains_key(DATE) {
        let now = UNIX_EPOCH + Duration::from_millis(wall.0).min(LAST_DATE);
        if let Ok(date) = HeaderValue::from_bytes(httpdate::fmt_http_date(now).as_bytes()) {
            stored.insert(DATE, date);
        }
    }

    stored
}

/// Merges the headers of a 304 into the stored headers. The stored `Age` is dropped.
pub fn updated(stored: &HeaderMap, not_modified: &HeaderMap, wall: WallTime) -> HeaderMap {
    let mut head = copy(not_modified, wall);
    for name in BODY_FIELDS {
        head.remove(name);
    }

    // Keep the stored `ETag`. Some targets weaken or extend the tag of a compressed response, but
    // not that of its 304.
    if stored.contains_key(ETAG) {
        head.remove(ETAG);
    }

    for name in stored.keys() {
        if *name != AGE && !head.contains_key(name) {
            for value in stored.get_all(name) {
                head.append(name, value.clone());
            }
        }
    }

    head
}
