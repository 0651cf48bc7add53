//! Finds the JWT of a request: in `Authorization`, in another header, or in a cookie.
//!
//! Invariant: in the header and cookie that a rule names, a target receives only the verified
//! token.

use http::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName, HeaderValue};
use tradewind_rules::filters::header_spelling::is_misread_as;
use tradewind_rules::filters::{TokenLocation, cookie_pairs, cookies};

use super::identity::remove_all;

/// The token of a request. The header takes precedence over the cookie.
pub(super) fn find<'h>(source: &TokenLocation, headers: &'h HeaderMap) -> Option<&'h [u8]> {
    let in_header = source.header.as_ref().and_then(|name| in_header(name, headers.get(name)?));
    in_header.or_else(|| {
        let mut values = cookies(headers, source.cookie.as_ref()?).map(unquoted);
        values.find(|token| !token.is_empty())
    })
}

/// Removes the tokens other than the one that `find` returns, because a target may trust them.
pub(super) fn remove_unverified(source: &TokenLocation, headers: &mut HeaderMap) {
    // The default location is `Authorization`, whose further values `check` has already dropped.
    if source.is_default() {
        return;
    }

    let verified = find(source, headers).unwrap_or_default().to_vec();
    if let Some(name) = &source.header {
        remove_all(headers, |other| is_misread_as(other.as_str(), name.as_str()));
        if let Some(first) = headers.get(name).cloned() {
            headers.insert(name, first);
        }
    }

    let Some(name) = &source.cookie else { return };
    if cookies(headers, name).all(|value| unquoted(value) == verified) {
        return;
    }

    let is_kept = |pair: &&[u8]| {
        let value = pair.strip_prefix(name.as_bytes()).and_then(|rest| rest.strip_prefix(b"="));
        value.is_none_or(|value| unquoted(value) == verified)
    };

    let kept: Vec<&[u8]> = cookie_pairs(headers).filter(is_kept).collect();
    let kept = HeaderValue::from_bytes(&kept.join(&b"; "[..])).ok();
    headers.remove(COOKIE);
    headers.extend(kept.filter(|kept| !kept.is_empty()).map(|kept| (COOKIE, kept)));
}

/// The token in a header. `Authorization` needs the scheme `Bearer`; other headers may have it.
fn in_header<'v>(name: &HeaderName, value: &'v HeaderValue) -> Option<&'v [u8]> {
    const SCHEME: &[u8] = b"bearer ";
    let token = match value.as_bytes().split_at_checked(SCHEME.len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(SCHEME) => token,
        _ if *name == AUTHORIZATION => return None,
        _ => value.as_bytes(),
    };
    Some(token.trim_ascii()).filter(|token| !token.is_empty())
}

/// Strips the optional double quotes around a cookie's value (RFC 6265, section 4.1.1).
fn unquoted(value: &[u8]) -> &[u8] {
    value.strip_circumfix(b"\"", b"\"").unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(header: Option<&'static str>, cookie: Option<&str>) -> TokenLocation {
        TokenLocation {
            header: header.map(HeaderName::from_static),
            cookie: cookie.map(str::to_owned),
        }
    }

    fn headers(lines: &str) -> HeaderMap {
        let field = |line: &str| {
            let (name, value) = line.split_once(": ").unwrap();
            (
                name.parse::<HeaderName>().unwrap(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            )
        };
        lines.lines().map(field).collect()
    }

    #[test]
    fn token_is_read_only_from_configured_header_or_cookie() {
        let both = source(Some("authorization"), Some("jwt"));
        for (source, lines, token) in [
            (&TokenLocation::default(), "authorization: bearer  a\ncookie: jwt=b", Some("a")),
            (&TokenLocation::default(), "authorization: a\ncookie: jwt=b", None),
            (&source(Some("x-jwt"), None), "x-jwt: a", Some("a")),
            (&source(Some("x-jwt"), None), "x-jwt: Bearer a", Some("a")),
            (&source(Some("x-jwt"), None), "authorization: Bearer a\nx_jwt: a", None),
            (&source(None, Some("jwt")), "authorization: Bearer a\ncookie: myjwt=b", None),
            (&both, "authorization: Bearer a\ncookie: jwt=b", Some("a")),
            (&both, "authorization: Basic a\ncookie: c=d; jwt=\"b\"", Some("b")),
        ] {
            assert_eq!(find(source, &headers(lines)), token.map(str::as_bytes), "{lines}");
        }
    }

    #[test]
    fn unverified_tokens_are_stripped_from_request() {
        for (sent, kept) in [
            ("x-jwt: a\nx-jwt: b\nx_jwt: c\ncookie: jwt=d", "x-jwt: a"),
            ("x-jwt: a\ncookie: jwt=a;c=d", "x-jwt: a\ncookie: jwt=a;c=d"),
            ("cookie: jwt=a; jwt2=c\ncookie: jwt=b; e=f", "cookie: jwt=a; jwt2=c; e=f"),
        ] {
            let mut sent = headers(sent);
            remove_unverified(&source(Some("x-jwt"), Some("jwt")), &mut sent);
            assert_eq!(sent, headers(kept));
        }
    }
}
