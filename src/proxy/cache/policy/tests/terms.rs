//! What is stored, and for whom.

use proptest::prelude::*;

use super::*;
use crate::cache::policy::credentials::Audience;
use crate::cache::policy::tags;
use crate::cache::policy::tags::MAX_TAGS;

#[test]
fn uncacheable_response_reports_reason() {
    let cases = [
        ("", Unstored::NoLifetime),
        ("cc: public | last-modified: Sat, 01 Jan 2000 00:00:00 GMT", Unstored::NoLifetime),
        ("cc: x=\"max-age=60\"", Unstored::NoLifetime),
        ("cc: max-age=60, No-Store", Unstored::NoStore),
        ("cc: max-age=60 | cc: Private", Unstored::Private),
        ("cc: public, max-age=60, private=\"x-user\"", Unstored::Private),
        ("cc: max-age=60, x=\"unclosed, private", Unstored::Private),
        ("cc: s-maxage=60, public; no-store", Unstored::NoStore),
        ("cc: private | cdn: public, max-age=60", Unstored::Private),
        ("cc: max-age=60 | cdn: private", Unstored::Private),
        ("cc: max-age=60 | cdn: no-store, &", Unstored::NoStore),
        ("cc: no-store | cdn: max-age=60, &", Unstored::NoStore),
        ("cc: no-store | cdn: max-age=\"60\"", Unstored::NoStore),
        ("cc: max-age=60 | cdn: public", Unstored::NoLifetime),
        ("cc: public, max-age=60 | set-cookie: a=b", Unstored::SetCookie),
        ("cc: max-age=60 | vary: a | vary: , *", Unstored::VaryStar),
        ("cc: max-age=60 | vary: accept cookie", Unstored::VaryStar),
        ("cc: max-age=60 | content-type: Text/Event-Stream; charset=utf-8", Unstored::EventStream),
        ("cc: max-age=60 | trailer: digest", Unstored::Trailers),
        ("cc: no-cache, max-age=60", Unstored::NoValidator),
        ("cc: max-age=0", Unstored::Expired),
        ("cc: max-age=-1", Unstored::Expired),
        ("cc: max-age=60 | age: 60", Unstored::Expired),
        ("expires: 0", Unstored::Expired),
    ];

    for (response, reason) in cases {
        assert_eq!(terms_of(response), Err(reason), "{response}");
    }
}

#[test]
fn fresh_or_revalidatable_response_is_cacheable() {
    for response in [
        "cc: max-age=60 | age: 59",
        "cc: max-age=0 | etag: \"a\"",
        "cc: max-age=0, stale-while-revalidate=5",
        "cc: max-age=0, stale-if-error=5",
        "cc: no-cache | last-modified: Sat, 01 Jan 2000 00:00:00 GMT",
        "cc: no-store | cdn: max-age=60",
        "cc: no-cache | cdn: max-age=60",
        "cc: max-age=60, no-store, must-understand",
    ] {
        assert_eq!(terms_of(response).err(), None, "{response}");
    }
}

#[test]
fn request_with_no_store_prevents_caching() {
    assert_eq!(decide("cc: no-store", None, 200, "cc: max-age=9"), Err(Unstored::RequestNoStore));
    assert!(decide("cc: no-cache", None, 200, "cc: max-age=9").is_ok());
}

#[test]
fn any_status_is_cacheable_unless_request_specific() {
    for status in [200, 204, 302, 404, 503, 599] {
        assert!(decide("", None, status, "cc: max-age=60").is_ok(), "{status}");
    }
    for status in [101, 206, 304, 412, 416] {
        assert_eq!(decide("", None, status, "cc: max-age=60"), Err(Unstored::Status), "{status}");
    }
    assert_eq!(decide("", None, 599, "cc: max-age=60, must-understand"), Err(Unstored::NoStore));
}

#[test]
fn default_ttl_applies_only_to_plain_anonymous_responses() {
    let lifetime = |sent, status, response| {
        decide(sent, Some(300), status, response).map(|it| it.freshness.ttl_seconds(after(0)))
    };
    for status in [200, 301, 308] {
        assert_eq!(lifetime("", status, ""), Ok(300));
    }
    assert_eq!(lifetime("", 200, "cc: max-age=5"), Ok(5));
    assert_eq!(lifetime("", 302, ""), Err(Unstored::NoLifetime));
    assert_eq!(lifetime("", 200, "pragma: no-cache"), Err(Unstored::NoLifetime));
    assert_eq!(lifetime("", 200, "expires: -1"), Err(Unstored::Expired));
    assert_eq!(lifetime("cookie: a=b", 200, "cc: public"), Err(Unstored::Credentials));
}

#[test]
fn cache_control_decides_caching_for_requests_with_credentials() {
    for (response, audience) in [
        ("", Audience::Anonymous),
        ("cc: public", Audience::Anonymous),
        ("cc: no-cache | etag: \"a\"", Audience::Anonymous),
        ("cc: max-age=60", Audience::Unauthenticated),
        ("cc: max-age=60, must-revalidate", Audience::Unauthenticated),
        ("cc: max-age=60, public=no", Audience::Unauthenticated),
        ("cc: max-age=60, public", Audience::Everyone),
        ("cc: public, no-cache | etag: \"a\"", Audience::Everyone),
        ("cc: s-maxage=60", Audience::Everyone),
        ("cdn: max-age=60", Audience::Everyone),
    ] {
        let terms = decide("", Some(300), 200, response).unwrap();
        assert_eq!(terms.audience, audience, "{response}");

        let is_shared = audience == Audience::Everyone;
        for (sent, may_use) in
            [("cookie: a=b", audience != Audience::Anonymous), ("authorization: x", is_shared)]
        {
            assert_eq!(terms.suits(&request(&fields(sent), None)), may_use, "{sent}: {response}");
            let refusal = decide(sent, Some(300), 200, response).err();
            assert_eq!(refusal, (!is_shared).then_some(Unstored::Credentials), "{response}");
        }
    }

    assert_eq!(Credentials::of(&HeaderMap::new(), true), Credentials::Authenticated);
}

#[test]
fn cache_tags_are_read_from_three_headers() {
    let response = r#"cc: max-age=9 | surrogate-key: b  a | cache-tag: c d, a, | cache-groups: "e,\"f";p=1, "g""#;
    let terms = terms_of(response).unwrap();
    assert_eq!(terms.tags.iter().collect::<Vec<_>>(), ["a", "b", "c d", "e,\"f", "g"]);
    let mut head = fields(response);
    tags::remove_fields(&mut head);
    assert_eq!(head, fields("cc: max-age=9"));
}

#[test]
fn response_with_too_many_tags_is_uncacheable() {
    let with = |count: usize| {
        let tags: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        terms_of(&format!("cc: max-age=9 | surrogate-key: 0 {}", tags.join(" ")))
    };
    assert_eq!(with(MAX_TAGS).unwrap().tags.iter().count(), MAX_TAGS);
    assert_eq!(with(MAX_TAGS + 1), Err(Unstored::TooManyTags));
}

const DIRECTIVES: [&str; 10] = [
    "public",
    "private",
    "no-store",
    "no-cache",
    "must-revalidate",
    "max-age=60",
    "max-age=0",
    "s-maxage=60",
    "stale-while-revalidate=60",
    "x=\"public, s-maxage=60\"",
];

proptest! {
    #[test]
    fn response_to_authenticated_request_is_cached_only_if_public(
        directives in prop::sample::subsequence(DIRECTIVES.to_vec(), 0..5).prop_shuffle(),
        separator in prop::sample::select(vec![",", " , ", " | cc: "]),
        is_upper_case in any::<bool>(),
        sent in prop::sample::select(vec!["cookie: a=b", "authorization: x"]),
    ) {
        let spell = |it: &&str| if is_upper_case { it.to_uppercase() } else { (*it).to_owned() };
        let spelt: Vec<String> = directives.iter().map(spell).collect();
        let response = format!("etag: \"a\" | cc: {}", spelt.join(separator));
        let has = |directive: &str| directives.contains(&directive);
        let has_lifetime = has("max-age=60") || has("max-age=0") || has("no-cache");
        let is_shared = has("s-maxage=60") || has("public") && has_lifetime;
        let is_stored = decide(sent, Some(300), 200, &response).is_ok();
        prop_assert_eq!(is_stored, is_shared && !has("private") && !has("no-store"));
    }

    #[test]
    fn private_directive_is_found_in_malformed_cache_control(before in "[ -{]{0,20}", behind in "[ -{]{0,20}") {
        let response = format!("cc: max-age=60, {before}, private, {behind}");
        prop_assert_eq!(terms_of(&response), Err(Unstored::Private));
    }

    #[test]
    fn arbitrary_cache_headers_do_not_panic(
        name in prop::sample::select(
            vec!["cc", "cdn", "expires", "date", "age", "vary", "cache-groups"]
        ),
        value in "(max-age=|Sun, 09 Sep |Sunday, 09-Sep-)?[ -{]{0,30}",
    ) {
        let response = format!("expires: {IN_A_MINUTE} | {name}: {value}");
        if let Ok(terms) = terms_of(&response) {
            prop_assert!(!terms.freshness.may_serve_on_error(after(31 * 86_400), None));
        }
    }
}
