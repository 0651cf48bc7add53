//! The cookies that an auth service sets while it approves a request, such as a renewed session.
//!
//! Invariant: only the client whose request the service has seen gets them. They are no part of a
//! remembered approval, and shared caches are told not to store the response.

use http::header::{CACHE_CONTROL, HeaderMap, HeaderValue, SET_COOKIE};

use crate::filters::ForwardAuth;

/// The values of `Set-Cookie` in the service's response that the client gets.
pub(super) fn selected<'r>(
    settings: &'r ForwardAuth,
    response: &'r HeaderMap,
) -> impl Iterator<Item = HeaderValue> {
    let is_selected = |cookie: &&HeaderValue| {
        let name = cookie.as_bytes().split(|byte| *byte == b'=').next().unwrap_or_default();
        settings.copied_cookies.is_empty()
            || settings.copied_cookies.iter().any(|known| known.as_bytes() == name.trim_ascii())
    };
    response.get_all(SET_COOKIE).iter().filter(is_selected).cloned()
}

/// Adds the cookies to the response for the client. They come before the target's, because browsers
/// keep the last cookie of a name, and a target that ends the session has decided later.
pub(super) fn add(cookies: &[HeaderValue], response: &mut HeaderMap) {
    let of_target: Vec<HeaderValue> = response.get_all(SET_COOKIE).iter().cloned().collect();
    response.remove(SET_COOKIE);
    for cookie in cookies.iter().cloned().chain(of_target) {
        response.append(SET_COOKIE, cookie);
    }
    make_private(response);
}

/// `Set-Cookie` alone does not keep a shared cache from storing a response (RFC 9111, section 7.3).
fn make_private(response: &mut HeaderMap) {
    let fields = response.get_all(CACHE_CONTROL).iter();
    let directives = fields.flat_map(|field| field.as_bytes().split(|byte| *byte == b','));
    let is_kept = |directive: &&[u8]| {
        let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default();
        let is = |text: &[u8], known: &str| text.eq_ignore_ascii_case(known.as_bytes());
        !(name.is_empty() || is(name, "public") || is(name, "s-maxage") || is(directive, "private"))
    };
    let mut kept: Vec<&[u8]> = vec![b"private"];
    kept.extend(directives.map(<[u8]>::trim_ascii).filter(is_kept));
    // Parts of valid values make a valid value.
    if let Ok(value) = HeaderValue::from_bytes(&kept.join(&b", "[..])) {
        response.insert(CACHE_CONTROL, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_browser_may_store_a_response_with_these_cookies() {
        for (sent, expected) in [
            (&[][..], "private"),
            (&["Public, max-age=60", "s-maxage=600"], "private, max-age=60"),
            (&["no-store"], "private, no-store"),
            (&["max-age=0,private"], "private, max-age=0"),
        ] {
            let mut response = HeaderMap::new();
            response.extend(sent.iter().map(|it| (CACHE_CONTROL, HeaderValue::from_static(it))));
            add(&[HeaderValue::from_static("session=2")], &mut response);
            assert_eq!(response.get_all(CACHE_CONTROL).iter().collect::<Vec<_>>(), [expected]);
        }
    }
}
