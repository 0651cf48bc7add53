//! Decides whether a response to GET may be stored, for whom and for how long (RFC 9111, section 3).
//!
//! Invariant: a response to a request with credentials is stored only if its target has marked it as
//! shared. Lifetimes are never guessed.

use std::time::Duration;

use http::header::{CACHE_CONTROL, CONTENT_TYPE, PRAGMA, SET_COOKIE, TRAILER};
use http::{HeaderMap, StatusCode};

use super::conditions::has_validator;
use super::credentials::{Audience, Credentials};
use super::directives::Directives;
use super::fields::members;
use super::freshness::{Freshness, Timing, stated_lifetime};
use super::tags::Tags;
use super::unstored::Unstored;
use super::vary::Variant;

/// The properties of a request on which caching decisions depend.
#[derive(Clone, Copy)]
pub struct CacheRequest<'r> {
    /// The request's headers, as the target receives them.
    pub headers: &'r HeaderMap,
    /// How the request identifies a user.
    pub credentials: Credentials,
    /// The `ttl` of the `cache` filter that applies to the request.
    pub ttl: Option<Duration>,
}

/// The terms on which a stored response may answer later requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terms {
    /// How long the response may be used.
    pub freshness: Freshness,
    /// The credentials that a request may have to receive the response.
    pub audience: Audience,
    /// The values that a request must have in the headers named by `Vary`, and as API keys.
    pub variant: Variant,
    /// The tags by which the response can be purged.
    pub tags: Tags,
}

impl Terms {
    /// Decides whether the response to a GET may be stored, and on which terms.
    ///
    /// # Errors
    /// Returns the reason why the response must be neither stored nor shared with another request.
    pub fn of(
        request: &CacheRequest<'_>,
        status: StatusCode,
        response: &HeaderMap,
        timing: Timing,
    ) -> Result<Terms, Unstored> {
        let directives = Directives::of(response);
        check_response(&directives, status, response)?;
        let is_shared = directives.is_shared();
        let variant = Variant::of(request.headers, response, is_shared)?;

        // Decide for how long, and for which requests, the response is valid.
        let stated = stated_lifetime(&directives, response, timing.wall);
        let lasting = |lifetime| Freshness::new(&directives, lifetime, response, timing);
        let (freshness, audience) = match stated {
            Some(lifetime) if is_shared => (lasting(lifetime), Audience::Everyone),
            Some(lifetime) => (lasting(lifetime), Audience::Unauthenticated),
            None if directives.no_cache && is_shared => {
                (lasting(Duration::ZERO), Audience::Everyone)
            }
            None if directives.no_cache => (lasting(Duration::ZERO), Audience::Anonymous),
            None => {
                let ttl = rule_lifetime(request, status, response).ok_or(Unstored::NoLifetime)?;
                (lasting(ttl).into_rule_lifetime(), Audience::Anonymous)
            }
        };
        if request.credentials.is_some() && audience != Audience::Everyone {
            return Err(Unstored::Credentials);
        }

        // Refuse a response that could neither be served nor revalidated. The default
        // `staleIfError` is left out, because it alone does not justify storing a stale response.
        let has_use = has_validator(response)
            || freshness.may_serve_while_revalidating(timing.received)
            || freshness.may_serve_on_error(timing.received, Some(Duration::ZERO));
        if !has_use {
            return Err(if directives.no_cache {
                Unstored::NoValidator
            } else {
                Unstored::Expired
            });
        }
        if forbids_storing(request.headers) {
            return Err(Unstored::RequestNoStore);
        }

        Ok(Terms { freshness, audience, variant, tags: Tags::of(response)? })
    }

    /// Whether the response may answer a request with these credentials and fields.
    pub fn suits(&self, request: &CacheRequest<'_>) -> bool {
        self.audience.includes(request.credentials) && self.variant.matches(request.headers)
    }
}

/// Whether a response is marked as shared: it has `public`, `s-maxage` or a lifetime in
/// `CDN-Cache-Control`, and no `private`.
pub fn is_shared(response: &HeaderMap) -> bool {
    Directives::of(response).is_shared()
}

/// Checks for reasons against storing a response that are independent of its lifetime and its
/// request.
fn check_response(
    directives: &Directives,
    status: StatusCode,
    response: &HeaderMap,
) -> Result<(), Unstored> {
    let is_understood = status.canonical_reason().is_some();
    if status.is_informational() || matches!(status.as_u16(), 206 | 304 | 412 | 416) {
        return Err(Unstored::Status);
    }
    if directives.private {
        return Err(Unstored::Private);
    }

    // With `must-understand`, ignore `no-store` and refuse only unknown statuses (RFC 9111, section
    // 5.2.2.3).
    let is_forbidden =
        if directives.must_understand { !is_understood } else { directives.no_store };
    if is_forbidden {
        return Err(Unstored::NoStore);
    }

    if response.contains_key(SET_COOKIE) {
        return Err(Unstored::SetCookie);
    }
    if response.get(CONTENT_TYPE).is_some_and(|it| is_event_stream(it.as_bytes())) {
        return Err(Unstored::EventStream);
    }
    if response.contains_key(TRAILER) {
        return Err(Unstored::Trailers);
    }

    Ok(())
}

/// The rule's `ttl`, if it applies to this response. It does not apply with `Pragma: no-cache`, by
/// which old applications forbid caching.
fn rule_lifetime(
    request: &CacheRequest<'_>,
    status: StatusCode,
    response: &HeaderMap,
) -> Option<Duration> {
    let has_pragma = members(response, &PRAGMA).any(|it| it.eq_ignore_ascii_case(b"no-cache"));
    if has_pragma || !matches!(status.as_u16(), 200 | 301 | 308) {
        return None;
    }
    request.ttl
}

/// Whether the content type is that of an endless response: server-sent events or a camera stream.
fn is_event_stream(content_type: &[u8]) -> bool {
    let essence = content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    essence.eq_ignore_ascii_case(b"text/event-stream")
        || essence.eq_ignore_ascii_case(b"multipart/x-mixed-replace")
}

fn forbids_storing(request: &HeaderMap) -> bool {
    members(request, &CACHE_CONTROL).any(|directive| directive.eq_ignore_ascii_case(b"no-store"))
}
