//! Which URLs and cookies are mapped, and to what.

use super::*;

fn target() -> TargetAddress {
    TargetAddress { scheme: Scheme::Http, host: "10.0.0.1".to_string(), port: 9000, via: None }
}

fn mapping<'r>(target: &'r TargetAddress, prefix: Option<(&'r str, &'r str)>) -> Mapping<'r> {
    Mapping {
        target,
        rewritten: Some("shop.internal"),
        is_own_host: false,
        scheme: "https",
        requested: "shop.example:8443",
        prefix,
        relative: false,
        is_of_other_rule: &|_, _| false,
    }
}

#[test]
fn virtual_host_target_can_redirect_client_to_https() {
    for (scheme, expected) in
        [(Scheme::Http, "https://shop.example/a"), (Scheme::Https, "http://shop.example:8443/a")]
    {
        let target = TargetAddress { scheme, ..target() };
        let mapping = Mapping { scheme: "http", is_own_host: true, ..mapping(&target, None) };
        assert_eq!(mapping.url("https://shop.internal/a").unwrap(), expected);
        assert_eq!(mapping.url("//shop.internal/a").unwrap(), "http://shop.example:8443/a");
    }
}

#[test]
fn rewrites_only_urls_that_point_to_target() {
    let target = target();
    let mapping = mapping(&target, None);
    let cases = [
        ("http://10.0.0.1:9000/a?b#c", Some("https://shop.example:8443/a?b#c")),
        ("http://10.0.0.1:9000", Some("https://shop.example:8443")),
        ("https://Shop.Internal/a", Some("https://shop.example:8443/a")),
        ("http://shop.internal:9000?x", Some("https://shop.example:8443?x")),
        ("http://shop.example:9000/a", Some("https://shop.example:8443/a")),
        ("http://10.0.0.1/a", None),
        ("http://10.0.0.2:9000/a", None),
        ("http://shop.example/a", None),
        ("https://login.example/?to=http://10.0.0.1:9000/a", None),
        ("/a", None),
        ("a", None),
        ("//10.0.0.1:9000/a", None),
        ("ftp://10.0.0.1:9000/a", None),
    ];
    for (url, expected) in cases {
        assert_eq!(mapping.url(url).as_deref(), expected, "{url}");
    }
}

#[test]
fn path_mapping_also_rewrites_urls_of_requested_host() {
    let target = target();
    let mapping = Mapping { relative: true, ..mapping(&target, Some(("", "/docs"))) };
    for (url, expected) in [
        ("http://shop.example:8443/a/", Some("https://shop.example:8443/docs/a/")),
        ("http://Shop.Example/a?b", Some("https://shop.example:8443/docs/a?b")),
        ("https://shop.example:8443/docs/a", Some("https://shop.example:8443/docs/a")),
        ("//shop.example:8443/a", Some("https://shop.example:8443/docs/a")),
        ("http://shop.example?a", Some("https://shop.example:8443/docs/?a")),
        ("https://shop.example:7443/a", None),
        ("https://login.example/a", None),
    ] {
        assert_eq!(mapping.url(url).as_deref(), expected, "{url}");
    }
    let plain = Mapping { scheme: "http", requested: "shop.example:8080", ..mapping };
    let upgrade = plain.url("https://shop.example/a");
    assert_eq!(upgrade.as_deref(), Some("https://shop.example/docs/a"), "no redirect loop");
}

#[test]
fn redirect_to_requested_url_keeps_https() {
    let target = TargetAddress { scheme: Scheme::Https, ..target() };
    let mapping = Mapping { scheme: "http", ..mapping(&target, None) };

    for (url, repeated, expected) in [
        ("https://shop.internal/a?b", Some("/a?b"), "https://shop.example/a?b"),
        ("https://shop.internal#top", Some("/"), "https://shop.example#top"),
        ("https://shop.internal/k\u{f6}ln", Some("/k%F6ln"), "https://shop.example/k\u{f6}ln"),
        ("https://shop.internal/a/", Some("/a"), "http://shop.example:8443/a/"),
        ("https://shop.internal/a", None, "http://shop.example:8443/a"),
        ("http://shop.internal/a", Some("/a"), "http://shop.example:8443/a"),
    ] {
        assert_eq!(mapping.location(url, repeated).as_deref(), Some(expected), "{url}");
    }
}

#[test]
fn only_redirect_to_identical_request_is_loop() {
    for (method, status, sets_cookie, loops) in [
        ("GET", 302, false, true),
        ("GET", 301, true, true),
        ("POST", 308, false, true),
        ("GET", 302, true, false),
        ("POST", 303, false, false),
        ("GET", 201, false, false),
    ] {
        let request = http::Request::builder().method(method).uri("/a?b").body(()).unwrap();
        let (request, ()) = request.into_parts();

        let url = repeated_url(StatusCode::from_u16(status).unwrap(), sets_cookie, &request);

        assert_eq!(url, loops.then_some("/a?b"), "{method} {status} {sets_cookie}");
    }
}

#[test]
fn rewrites_url_in_every_refresh_header_syntax() {
    let target = target();
    let mapping = mapping(&target, None);

    for template in ["0; url=@/a?b=c", "1.5,URL = '@' x", "3;@/a?url=b", "0 \"@/a"] {
        let mapped = mapping.refresh(&template.replace('@', "http://shop.internal"));
        assert_eq!(mapped, Some(template.replace('@', "https://shop.example:8443")));
    }
    for unmapped in ["", "5", "5;", "0; url=", "0; url='", "0; url=http://other.example/"] {
        assert_eq!(mapping.refresh(unmapped), None, "{unmapped}");
    }
}

#[test]
fn rewritten_path_prefix_is_restored_only_once() {
    let target = target();
    for (own, clients, path, expected) in [
        ("", "/docs", "/guide/", "/docs/guide/"),
        ("", "/docs", "/docs/guide/", "/docs/guide/"),
        ("", "/docs", "/docsets", "/docs/docsets"),
        ("", "/docs", "/", "/docs/"),
        ("/v2", "/v1", "/v2/a?b", "/v1/a?b"),
        ("/v2", "/v1", "/v2", "/v1"),
        ("/v2", "/v1", "/other", "/other"),
        ("/v2", "", "/v2", "/"),
        ("/v2", "", "/v2/a", "/a"),
    ] {
        let mapping = mapping(&target, Some((own, clients)));
        assert_eq!(mapping.path(path), expected, "{own} {clients} {path}");
    }
}

#[test]
fn rewrites_cookie_domain_and_optionally_path() {
    let target = target();
    let domain = mapping(&target, Some(("", "/docs")));
    let cookie = "s=1; Domain=.shop.internal; Path=/; Secure";
    let mapped = domain.cookie(cookie);
    assert_eq!(mapped.as_deref(), Some("s=1; Domain=shop.example; Path=/; Secure"));
    assert_eq!(domain.cookie("domain=shop.internal; Path=/a"), None, "that is its name");
    let paths = Mapping { requested: "127.0.0.1:80", relative: true, ..domain };
    assert_eq!(paths.cookie(cookie).as_deref(), Some("s=1; Path=/docs; Secure"));
    assert_eq!(paths.cookie("s=1; path=/a/").as_deref(), Some("s=1; path=/docs/a/"));
    assert_eq!(paths.url("/guide").as_deref(), Some("/docs/guide"));
    let at_root = Mapping { prefix: Some(("/app", "")), ..paths };
    assert_eq!(at_root.cookie("s=1; Path=/app/").as_deref(), Some("s=1; Path=/"));
}
