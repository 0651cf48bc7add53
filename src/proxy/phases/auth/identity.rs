//! The headers that carry the identity of an authenticated client to a target.
//!
//! Invariant: nothing that the client sent under such a name reaches a target or an auth service,
//! in any spelling, in the head or in trailers, whichever rule of the host handles the request.
//! `Authorization` is the exception, because it carries credentials: `check` decides about it.

use http::header::{HeaderMap, HeaderName, HeaderValue, TRAILER};
use tradewind_rules::filters::header_spelling::is_read_as;
use tradewind_rules::filters::{ActiveFilters, AuthMethod};

use super::results::AuthResult;
use crate::transport::fields::headers;

/// The headers that one authentication method adds to the target's request.
pub(super) type Identity = Vec<(HeaderName, HeaderValue)>;

/// The memory that a shared header value allocates in addition to its bytes.
const VALUE_OVERHEAD: usize = 48;

impl AuthResult for Identity {
    fn heap_bytes(&self) -> usize {
        let values: usize = self.iter().map(|(_, value)| value.len() + VALUE_OVERHEAD).sum();
        self.capacity() * size_of::<(HeaderName, HeaderValue)>() + values
    }
}

/// Removes the client's own values of the headers that authentication sets on the host. A header
/// that carries the rule's own token stays until `remove_tokens`.
///
/// Trailers arrive later, so only their names are removed here, from the `Trailer` header. See
/// `attempts::request_body` for the trailers themselves.
pub(super) fn remove_from_client(filters: &ActiveFilters, received: &mut HeaderMap) {
    let is_token = |name: &HeaderName| token_headers(filters).any(|token| token == name);
    remove_all(received, |name| filters.reserves(name) && !is_token(name));

    if received.contains_key(TRAILER) {
        let mut announced = headers::names_of_trailers(received);
        announced.retain(|name| !filters.reserves(name));
        received.remove(TRAILER);
        received.extend(headers::announcement(&announced).map(|names| (TRAILER, names)));
    }
}

/// Removes the tokens that arrived in a header which authentication sets on the host.
pub(super) fn remove_tokens(filters: &ActiveFilters, received: &mut HeaderMap) {
    for name in token_headers(filters).filter(|name| filters.reserves(name)) {
        received.remove(name);
    }
}

fn token_headers(filters: &ActiveFilters) -> impl Iterator<Item = &HeaderName> {
    filters.auth.all().filter_map(|method| match method {
        AuthMethod::Token(settings) => settings.source.header.as_ref(),
        _ => None,
    })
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
