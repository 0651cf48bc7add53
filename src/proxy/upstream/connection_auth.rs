//! Keeps target connections with connection-bound authentication private to one client connection.
//!
//! NTLM and Negotiate authenticate a connection, not a request (RFC 4559, section 6), so the target
//! attributes all later requests to the same user.
//!
//! Invariant: a connection on which either side has used such a scheme never enters the pool, and
//! never outlives its client's connection.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Instant;

use http::header::{AUTHORIZATION, HeaderMap, HeaderValue, WWW_AUTHENTICATE};

use crate::transport::fields::headers;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::http1::connection::Http1Connection;

/// The idle target connections that are bound to one client connection.
#[derive(Default)]
pub(crate) struct BoundConnections(RefCell<Vec<(Endpoint, Box<Http1Connection>)>>);

impl BoundConnections {
    /// Whether there is a connection to this target.
    pub(crate) fn include(&self, target: &Endpoint) -> bool {
        // Also match a variant of the endpoint that was made for a single request. It shares
        // `learned` with the original.
        let is_it = |to: &Endpoint| to == target || Arc::ptr_eq(&to.learned, &target.learned);
        self.0.borrow().iter().any(|(to, _)| is_it(to))
    }

    /// Takes the newest usable connection to `target`.
    pub(super) fn take(&self, target: &Endpoint, now: Instant) -> Option<Box<Http1Connection>> {
        let mut kept = self.0.borrow_mut();
        while let Some(newest) = kept.iter().rposition(|(to, _)| to == target) {
            let (_, mut connection) = kept.remove(newest);
            if connection.may_be_reused(now) && connection.is_ready() {
                return Some(connection);
            }
        }
        None
    }

    pub(super) fn put(&self, target: &Endpoint, connection: Box<Http1Connection>) {
        let mut kept = self.0.borrow_mut();
        if kept.len() == MAX_BOUND_CONNECTIONS {
            kept.remove(0);
        }
        kept.push((target.clone(), connection));
    }
}

/// Whether a request authenticates the connection that it is sent over.
pub(crate) fn is_used(request: &HeaderMap) -> bool {
    request
        .get_all(AUTHORIZATION)
        .iter()
        .map(HeaderValue::as_bytes)
        .any(has_connection_bound_scheme)
}

/// Whether a response offers or continues authentication of the connection that it came over.
pub(crate) fn is_offered(response: &HeaderMap) -> bool {
    headers::members(response, &WWW_AUTHENTICATE).any(has_connection_bound_scheme)
}

/// Whether credentials or a challenge begin with a scheme that authenticates connections.
fn has_connection_bound_scheme(text: &[u8]) -> bool {
    [&b"ntlm"[..], b"negotiate"].into_iter().any(|scheme| {
        let (begins, rest) = text.split_at(scheme.len().min(text.len()));
        begins.eq_ignore_ascii_case(scheme) && matches!(rest.first(), None | Some(b' ' | b'\t'))
    })
}

/// The maximum number of bound connections per client connection. An HTTP/1.1 client needs one per
/// target, while an HTTP/2 client could have one per stream.
const MAX_BOUND_CONNECTIONS: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_ntlm_and_negotiate_auth_schemes() {
        let cases = [
            ("NTLM", true),
            ("ntlm TlRMTVNTUAAB", true),
            ("Negotiate YIIG", true),
            ("Basic realm=\"a\", Negotiate", true),
            ("Bearer negotiate", false),
            ("Basic bnRsbQ==", false),
            ("NTLMv3 x", false),
            ("", false),
        ];
        for (value, expected) in cases {
            let fields = [(WWW_AUTHENTICATE, HeaderValue::from_static(value))];
            assert_eq!(is_offered(&fields.into_iter().collect()), expected, "{value:?}");
        }
        let request = [(AUTHORIZATION, HeaderValue::from_static("negotiate YIIG"))];
        assert!(is_used(&request.into_iter().collect()));
    }
}
