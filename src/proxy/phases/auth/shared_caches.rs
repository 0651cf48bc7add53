//! Keeps a response that is meant for one user out of shared caches, such as a CDN.

use http::header::{CACHE_CONTROL, HeaderMap, HeaderValue, VARY};
use http::{Response, StatusCode};
use tradewind_rules::filters::header_spelling::is_read_as;

use super::identity::Identity;
use crate::cache::policy::terms;
use crate::transport::fields::headers;

/// Headers that take precedence over `Cache-Control` in a CDN (RFC 9213) or in nginx.
const CDN_HEADERS: [&str; 4] =
    ["cdn-cache-control", "cloudflare-cdn-cache-control", "surrogate-control", "x-accel-expires"];

/// Whether `Vary` names a header that authentication has set. A cache in front of this node never
/// sees that header, so it would treat the responses for all users as the same.
pub(super) fn varies_by(identity: &Identity, response: &HeaderMap) -> bool {
    let mut names = headers::members(response, &VARY).filter_map(|it| str::from_utf8(it).ok());
    names.any(|name| {
        let name = name.to_ascii_lowercase();
        identity.iter().any(|(set, _)| is_read_as(&name, set.as_str()))
    })
}

/// Whether a CDN might store a response that is not marked as shared. The CDN cannot see that a
/// cookie, an API key or a certificate was checked, so it would serve it to anonymous clients.
pub(super) fn is_unmarked<B>(response: &Response<B>) -> bool {
    let fields = response.headers();

    // A 304 without `Cache-Control` leaves the stored directives as they are (RFC 9111, section 3.2).
    if response.status() == StatusCode::NOT_MODIFIED && !fields.contains_key(CACHE_CONTROL) {
        return false;
    }

    let is_never_stored = headers::lists(fields, &CACHE_CONTROL, "no-store")
        && !CDN_HEADERS.iter().any(|name| fields.contains_key(*name));
    !is_never_stored && !terms::is_shared(fields)
}

/// Forbids shared caches to store the response. Browsers may still store it.
pub(crate) fn make_private(response: &mut HeaderMap) {
    for name in CDN_HEADERS {
        response.remove(name);
    }

    let is_kept = |directive: &&[u8]| {
        let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default();
        let is = |text: &[u8], known: &str| text.eq_ignore_ascii_case(known.as_bytes());
        !(name.is_empty() || is(name, "public") || is(name, "s-maxage") || is(directive, "private"))
    };

    let mut kept: Vec<&[u8]> = vec![b"private"];
    kept.extend(headers::members(response, &CACHE_CONTROL).filter(is_kept));
    // The conversion cannot fail, because all parts come from valid header values.
    if let Ok(value) = HeaderValue::from_bytes(&kept.join(&b", "[..])) {
        response.insert(CACHE_CONTROL, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_response_drops_shared_cache_directives() {
        for (sent, expected) in [
            (&[][..], "private"),
            (&["Public, max-age=60", "s-maxage=600"], "private, max-age=60"),
            (&["no-store"], "private, no-store"),
            (&["max-age=0,private"], "private, max-age=0"),
        ] {
            let mut response = HeaderMap::new();
            response.extend(sent.iter().map(|it| (CACHE_CONTROL, HeaderValue::from_static(it))));
            make_private(&mut response);
            assert_eq!(response.get_all(CACHE_CONTROL).iter().collect::<Vec<_>>(), [expected]);
        }
    }
}
