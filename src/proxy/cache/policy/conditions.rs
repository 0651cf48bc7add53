//! Conditional requests: those of clients to the cache, and those of the cache to targets
//! (RFC 9111, section 4.3).

use http::header::{
    AGE, CACHE_CONTROL, CONTENT_LOCATION, DATE, ETAG, EXPIRES, IF_MATCH, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, LAST_MODIFIED, VARY,
};
use http::{HeaderMap, HeaderName, StatusCode};

use super::fields::{date, members};

/// The headers of a stored response that are copied into a 304 (RFC 9110, section 15.4.5).
const NOT_MODIFIED_FIELDS: [HeaderName; 9] = [
    AGE,
    CACHE_CONTROL,
    HeaderName::from_static("cdn-cache-control"),
    CONTENT_LOCATION,
    DATE,
    ETAG,
    EXPIRES,
    LAST_MODIFIED,
    VARY,
];

/// Whether the request has a condition that only a target may evaluate.
pub fn is_for_target(request: &HeaderMap) -> bool {
    request.contains_key(IF_MATCH) || request.contains_key(IF_UNMODIFIED_SINCE)
}

/// Removes the client's conditional headers from a request whose response will be shared with other
/// clients.
pub fn remove(outgoing: &mut HeaderMap) {
    for name in [IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_RANGE] {
        outgoing.remove(name);
    }
}

/// Whether a target can confirm the response with a 304.
pub(crate) fn has_validator(stored: &HeaderMap) -> bool {
    stored.contains_key(ETAG) || stored.contains_key(LAST_MODIFIED)
}

/// Makes a request conditional on the validators of a stored response. Returns whether there were
/// any.
pub fn add_validators(stored: &HeaderMap, outgoing: &mut HeaderMap) -> bool {
    for (validator, condition) in [(ETAG, IF_NONE_MATCH), (LAST_MODIFIED, IF_MODIFIED_SINCE)] {
        if let Some(value) = stored.get(validator) {
            outgoing.insert(condition, value.clone());
        }
    }
    has_validator(stored)
}

/// Whether a 304 confirms the stored response. It does so unless their entity tags differ.
pub fn confirms(stored: &HeaderMap, not_modified: &HeaderMap) -> bool {
    let (Some(stored), Some(named)) = (stored.get(ETAG), not_modified.get(ETAG)) else {
        return true;
    };

    // Ignore a `-gzip` suffix. Apache appends it to the tag of a compressed response, but not to
    // that of its 304.
    let [stored, named] = [stored, named].map(|tag| opaque(tag.as_bytes()));
    let uncompressed = stored.strip_suffix(b"-gzip\"");
    stored == named || uncompressed.is_some_and(|tag| named.strip_suffix(b"\"") == Some(tag))
}

/// Whether the client has the stored response already, so that it gets a 304.
pub fn is_not_modified(request: &HeaderMap, status: StatusCode, stored: &HeaderMap) -> bool {
    if !status.is_success() {
        return false;
    }

    if request.contains_key(IF_NONE_MATCH) {
        let tag = stored.get(ETAG).map(|tag| opaque(tag.as_bytes()));
        return members(request, &IF_NONE_MATCH).any(|it| it == b"*" || Some(opaque(it)) == tag);
    }

    let Some(since) = date(request, &IF_MODIFIED_SINCE) else { return false };
    let field = if stored.contains_key(LAST_MODIFIED) { LAST_MODIFIED } else { DATE };
    date(stored, &field).is_some_and(|modified| modified <= since)
}

/// The fields of the 304 for a stored response.
pub fn not_modified_head(stored: &HeaderMap) -> HeaderMap {
    let mut head = HeaderMap::new();
    for name in NOT_MODIFIED_FIELDS {
        for value in stored.get_all(&name) {
            head.append(&name, value.clone());
        }
    }
    head
}

/// Whether a request's `Range` applies to the stored response. Any `If-Range` must match a strong
/// validator (RFC 9110, section 13.1.5).
pub fn range_applies(request: &HeaderMap, stored: &HeaderMap) -> bool {
    let Some(condition) = request.get(IF_RANGE) else { return true };
    if condition.as_bytes().starts_with(b"\"") {
        return stored.get(ETAG) == Some(condition);
    }

    // A date is strong only if the response cannot have changed again within that second.
    let Some(modified) = date(stored, &LAST_MODIFIED) else { return false };
    date(request, &IF_RANGE) == Some(modified)
        && date(stored, &DATE).is_some_and(|sent| sent > modified)
}

/// Returns a response's strong `ETag`, or else its `Last-Modified` if that is a strong validator
/// (RFC 9110, section 8.8).
pub fn strong_validator(response: &HeaderMap) -> Option<&http::HeaderValue> {
    if let Some(tag) = response.get(ETAG).filter(|tag| tag.as_bytes().starts_with(b"\"")) {
        return Some(tag);
    }

    let is_strong = date(response, &DATE)? > date(response, &LAST_MODIFIED)?;
    if is_strong { response.get(LAST_MODIFIED) } else { None }
}

/// Strips `W/` from an entity tag, for the weak comparison.
fn opaque(tag: &[u8]) -> &[u8] {
    tag.trim_prefix(b"W/")
}
