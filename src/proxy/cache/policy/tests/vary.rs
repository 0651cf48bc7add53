//! Which requests share a variant.

use super::*;
use crate::cache::policy::vary::reduce_accept_encoding;

#[test]
fn cached_variant_requires_matching_vary_headers() {
    for (vary, first, second, is_same) in [
        ("a", "a: 1 | b: 1", "a: 1 | b: 2", true),
        ("A, b", "a: 1 | b: 1", "a: 1 | b: 2", false),
        ("a", "a: 1,2", "a: 1 | a: 2", true),
        ("a", "a: 1,2", "a: 2,1", false),
        ("a", "a: \"1,2\"", "a: \"1, 2\"", false),
        ("a", "a: x", "a: X", false),
        ("a", "", "a:", false),
        ("a, b", "a: 1", "b: 1", false),
        ("authorization", "authorization: a,b", "authorization: a, b", false),
        ("cookie", "", "cookie: a=b", false),
        ("accept-language", "accept-language: en, de", "accept-language: EN,De", true),
        ("accept-encoding", "accept-encoding: gzip, deflate, br", "accept-encoding: br,GZIP", true),
        ("accept-encoding", "accept-encoding: gzip, br", "accept-encoding: gzip, br;q=0", false),
        ("accept-encoding", "", "accept-encoding: deflate", true),
    ] {
        let terms = decide(first, None, 200, &format!("cc: s-maxage=9 | vary: {vary}")).unwrap();
        assert!(terms.suits(&request(&fields(first), None)));
        assert_eq!(terms.suits(&request(&fields(second), None)), is_same, "{first} and {second}");
    }
}

#[test]
fn compressed_response_implicitly_varies_by_accept_encoding() {
    let variant = |more: &str| {
        let response = format!("cc: max-age=9 | {more}");
        decide("accept-encoding: gzip", None, 200, &response).unwrap().variant
    };
    let compressed = variant("content-encoding: gzip");
    assert!(compressed.matches(&fields("accept-encoding: gzip, deflate")));
    assert!(!compressed.matches(&fields("")));
    assert!(!compressed.matches(&fields("accept-encoding: br")));
    assert_eq!(compressed, variant("content-encoding: gzip | vary: Accept-Encoding"));
    assert!(variant("").names().is_empty());
}

#[test]
fn vary_cookie_is_uncacheable_for_request_with_cookie() {
    let response = "cc: s-maxage=9 | vary: Cookie";
    assert_eq!(decide("cookie: a=b", None, 200, response), Err(Unstored::VaryCookie));
}

#[test]
fn vary_with_too_many_headers_is_uncacheable() {
    let with = |count: usize| {
        let names: Vec<String> = (0..count).map(|number| format!("h{number}")).collect();
        terms_of(&format!("cc: max-age=9 | vary: h0, {}", names.join(","))).err()
    };
    assert_eq!([with(32), with(33)], [None, Some(Unstored::VaryStar)]);
}

#[test]
fn accept_encoding_is_normalised_before_forwarding() {
    for (sent, reduced) in [
        ("gzip, deflate, br, zstd", "zstd, br, gzip"),
        ("br;q=0.1, gzip ; Q=0.000", "br"),
        ("zstd;q=0, *", "br, gzip"),
        ("*;q=0, gzip", "gzip"),
        ("deflate", "identity"),
    ] {
        let mut outgoing = fields(&format!("accept-encoding: {sent}"));
        reduce_accept_encoding(&mut outgoing);
        assert_eq!(outgoing["accept-encoding"], reduced, "{sent}");
    }
    let mut without = HeaderMap::new();
    reduce_accept_encoding(&mut without);
    assert!(without.is_empty());
}

#[test]
fn unshared_response_varies_by_api_keys() {
    for (first, second, is_same) in [
        ("x-api-key: a", "x-api-key: a | x-other: 1", true),
        ("x-api-key: a | x-token: b", "x-token: b | x-api-key: a", true),
        ("x-api-key: a", "x-api-key: b", false),
        ("x-api-key: a", "", false),
        ("", "x-api-key: a", false),
        ("", "x-api-key:", false),
        ("apikey: a", "apikey: b", false),
        ("x_api_key: a", "x_api_key: b", false),
        ("private-token: a", "private-token: b", false),
        ("x-api-key: a", "x-token: a", false),
        ("x-api-key: a", "x-api-key: a | x-api-key: b", false),
        ("x-api-key: a,b", "x-api-key: a, b", false),
        ("x-keyboard: a", "x-keyboard: b", true),
    ] {
        for response in ["", "cc: max-age=9", "cc: max-age=9 | vary: accept-language"] {
            let terms = decide(first, Some(9), 200, response).unwrap();

            assert!(terms.suits(&request(&fields(first), None)));
            assert_eq!(terms.suits(&request(&fields(second), None)), is_same, "{first}, {second}");
        }
    }
}

#[test]
fn shared_response_ignores_api_keys() {
    for response in ["cc: public", "cc: public, max-age=9", "cc: s-maxage=9", "cdn: max-age=9"] {
        let terms = decide("x-api-key: a", Some(9), 200, response).unwrap();

        assert!(terms.suits(&request(&fields("x-api-key: b"), None)), "{response}");
        assert!(terms.suits(&request(&fields(""), None)), "{response}");
    }
}
