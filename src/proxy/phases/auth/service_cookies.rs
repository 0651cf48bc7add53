//! The cookies that an auth service sets while it approves a request, such as a renewed session.
//!
//! Invariant: the cookies reach only the client whose request the service has seen. They are not
//! part of a remembered approval, and shared caches are forbidden to store the response.

use http::header::{COOKIE, HeaderMap, HeaderValue, SET_COOKIE};
use tradewind_rules::filters::{ForwardAuth, cookie_pairs};

use super::shared_caches;

/// The service's `Set-Cookie` values that are passed on to the client.
pub(super) fn selected<'r>(
    settings: &'r ForwardAuth,
    response: &'r HeaderMap,
) -> impl Iterator<Item = HeaderValue> {
    let is_selected = |cookie: &&HeaderValue| {
        let name = name(cookie.as_bytes());
        settings.copied_cookies.is_empty()
            || settings.copied_cookies.iter().any(|known| known.as_bytes() == name)
    };
    response.get_all(SET_COOKIE).iter().filter(is_selected).cloned()
}

/// Adds the service's cookies to the client's response, ahead of the target's cookies. Browsers
/// keep the last cookie of a name, so a target that ends the session takes precedence.
pub(super) fn add(cookies: &[HeaderValue], response: &mut HeaderMap) {
    let of_target: Vec<HeaderValue> = response.get_all(SET_COOKIE).iter().cloned().collect();
    response.remove(SET_COOKIE);
    for cookie in cookies.iter().cloned().chain(of_target) {
        response.append(SET_COOKIE, cookie);
    }

    // `Set-Cookie` alone does not keep a shared cache from storing the response (RFC 9111, section
    // 7.3).
    shared_caches::make_private(response);
}

/// Applies `Set-Cookie` values to a request's `Cookie` header. A second auth service must see a
/// renewed session, or it would use the same refresh token again.
pub(super) fn renew(cookies: &[HeaderValue], request: &mut HeaderMap) {
    if cookies.is_empty() {
        return;
    }

    let mut pairs: Vec<&[u8]> = cookie_pairs(request).collect();
    for cookie in cookies {
        let pair = cookie.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
        pairs.retain(|earlier| name(earlier) != name(pair));
        // Leave out a cookie without a value, which is how services delete it.
        if pair.trim_ascii().len() > name(pair).len() + 1 {
            pairs.push(pair.trim_ascii());
        }
    }

    let renewed = HeaderValue::from_bytes(&pairs.join(&b"; "[..])).ok();
    request.remove(COOKIE);
    request.extend(renewed.filter(|renewed| !renewed.is_empty()).map(|renewed| (COOKIE, renewed)));
}

/// The name in `NAME=VALUE`.
fn name(cookie: &[u8]) -> &[u8] {
    cookie.split(|byte| *byte == b'=').next().unwrap_or_default().trim_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_set_by_auth_service_update_request() {
        let sent = ["session=1; cart=7", "session_1=old"];
        let mut request =
            HeaderMap::from_iter(sent.map(|it| (COOKIE, HeaderValue::from_static(it))));
        let set = ["session=2=; Path=/", "session_1=; Max-Age=0", "csrf=x"];
        renew(&set.map(HeaderValue::from_static), &mut request);
        assert_eq!(Vec::from_iter(request.get_all(COOKIE)), ["cart=7; session=2=; csrf=x"]);
    }
}
