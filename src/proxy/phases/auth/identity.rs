//! The headers that carry the identity of an authenticated client to a target.
//!
//! Invariant: nothing that the client sent under such a name reaches a target or an auth service,
//! in any spelling, in the head or in trailers, whether or not the filter applies to the request.
//! `Authorization` is the exception, because it carries credentials: `check` decides about it.

use http::header::{HeaderMap, HeaderName, HeaderValue, TRAILER};
use tradewind_rules::filters::header_spelling::is_read_as;
use tradewind_rules::filters::{AuthMethod, FilterStage};

use crate::transport::fields::headers;

/// The headers that one authentication method adds to the target's request.
pub(super) type Identity = Vec<(HeaderName, HeaderValue)>;

/// Removes the client's own values of the headers that these authentication methods can set.
///
/// Trailers arrive later, so only their names are removed here, from the `Trailer` header. See
/// `attempts::request_body` for the trailers themselves.
pub(super) fn remove_from_client(methods: &FilterStage<AuthMethod>, received: &mut HeaderMap) {
    remove_all(received, |name| methods.reserves(name));

    if received.contains_key(TRAILER) {
        let mut announced = headers::names_of_trailers(received);
        announced.retain(|name| !methods.reserves(name));
        received.remove(TRAILER);
        received.extend(headers::announcement(&announced).map(|names| (TRAILER, names)));
    }
}

/// Adds the identity headers of one authentication method to `known`, except those that an earlier
/// method has already set.
pub(super) fn merge(known: &mut Identity, mut more: Identity) {
    more.retain(|(name, _)| {
        !known.iter().any(|(earlier, _)| is_read_as(name.as_str(), earlier.as_str()))
    });
    known.append(&mut more);
}

/// Removes the matching headers. It scans the headers only once, because a client can send
/// thousands of spellings of one name.
pub(super) fn remove_all(headers: &mut HeaderMap, matches: impl Fn(&HeaderName) -> bool) {
    let names: Vec<HeaderName> = headers.keys().filter(|name| matches(name)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}
