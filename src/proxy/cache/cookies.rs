//! Hides a request's cookies from the target if the cache filter has `sessionCookies`.
//!
//! Invariant: a request either bypasses the cache or loses all its cookies. A session cookie that
//! is missing from the list therefore cannot put a personal page into the cache.

use http::header::{COOKIE, HeaderMap, HeaderValue, SET_COOKIE};
use tradewind_model::rule::session_cookies::SessionCookies;
use tradewind_rules::filters::cookie_pairs;
use tradewind_telemetry::counters::cache::CacheCounters;

use crate::transport::fields::headers;

/// The `Cookie` field that was removed from a request.
pub(super) struct RemovedCookies(HeaderValue);

impl RemovedCookies {
    pub(super) fn take(request: &mut HeaderMap) -> Option<RemovedCookies> {
        headers::join_cookies(request);
        request.remove(COOKIE).map(RemovedCookies)
    }

    /// Drops each `Set-Cookie` that names a removed cookie. The target has treated the client as a
    /// new one, and would otherwise replace the client's cart or session.
    pub(super) fn prevent_overwriting(&self, response: &mut HeaderMap, counters: &CacheCounters) {
        let lines: Vec<HeaderValue> = response.get_all(SET_COOKIE).iter().cloned().collect();
        response.remove(SET_COOKIE);

        for line in lines {
            let name = name_of(line.as_bytes());
            if self.includes(name) {
                counters.note_dropped_cookie(name);
            } else {
                response.append(SET_COOKIE, line);
            }
        }
    }

    fn includes(&self, name: &[u8]) -> bool {
        self.0.as_bytes().split(|byte| *byte == b';').any(|pair| name_of(pair) == name)
    }
}

/// Whether the request has one of the session cookies in `names`.
pub(super) fn has_session(names: &SessionCookies, request: &HeaderMap) -> bool {
    cookie_pairs(request).any(|pair| names.includes(name_of(pair)))
}

/// The name in `NAME=VALUE`. A text without `=` is a value with an empty name.
fn name_of(pair: &[u8]) -> &[u8] {
    let end = pair.iter().position(|byte| *byte == b'=').unwrap_or(0);
    pair[..end].trim_ascii()
}
