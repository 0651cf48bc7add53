//! What `explain` says about the cache of a node.

use http::{Request, Version};
use serde_json::json;

use super::scripted::{CachingProxy, FRESH, STALE};
use crate::phases::explain::{ExplainingNode, explain};
use crate::phases::rate_limit::limiter::RateLimiter;

/// The action of a request, and the texts of the steps of its cache.
fn explained(
    proxy: &CachingProxy,
    method: &str,
    path: &str,
    language: &str,
) -> (&'static str, String) {
    let request = Request::builder().method(method).uri(format!("http://shop{path}"));
    let request = request.version(Version::HTTP_10).header("accept-language", language);
    let limiter = RateLimiter::default();
    let parents = &Default::default();
    let node = ExplainingNode {
        parents,
        region: "",
        is_provisional: false,
        limiter: &limiter,
        cache: &proxy.store,
        clock: proxy.inner.clock,
        https_port: None,
        certificates: None,
    };
    let found =
        explain(&proxy.inner.state.published().load(), &request.body(()).unwrap(), Some(node));
    let steps = found.trace.steps.iter().filter(|step| step.phase == "cache");
    (found.verdict.action, steps.map(|step| step.text.as_str()).collect::<Vec<_>>().join("\n"))
}

#[test]
fn explain_says_that_entry_needs_same_api_key() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "x-api-key: anna\r\n", FRESH, "page");

    let (action, text) = explained(&proxy, "GET", "/", "de");

    assert_eq!(action, "targets");
    assert!(text.contains("ending in `key` or `token`"), "{text}");
}

#[test]
fn explain_shows_cache_entry_without_leaking_secrets() {
    let set = json!([{ "name": "x-api-key", "value": "secret" }]);
    let filters = json!([{ "cache": { "ignoreQuery": ["utm"] } }, { "requestHeaders": { "set": set } },
                         { "rewrite": { "host": "inner" } }]);
    let proxy = CachingProxy::with(&json!({ "filters": filters }));
    let (action, text) = explained(&proxy, "GET", "/a?id=1&utm=2", "de");
    assert_eq!(action, "targets");
    for part in
        ["rule one", "target's host inner", "path /a?id=1,", "header x-api-key", "no cache entry"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("secret"));

    let fields = format!("{FRESH}vary: accept-language\r\ncache-tag: product-7\r\n");
    proxy.miss("GET /a?id=1", "accept-language: de\r\n", &fields, "page");
    let (action, text) = explained(&proxy, "GET", "/a?id=1&utm=2", "de");
    assert_eq!(action, "cache");
    let address = proxy.target.address.to_string();
    for part in ["1 variant", "selected by accept-language", "4 bytes", &address, "tags: product-7"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(explained(&proxy, "GET", "/a?id=1", "fr").1.contains("no cache entry matches"));
}

#[test]
fn explain_gives_reason_for_cache_miss() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /cookie", "", &format!("{FRESH}set-cookie: a=1\r\n"), "");
    proxy.miss("GET /stale", "", STALE, "");
    for (method, path, reason) in [
        ("GET", "/cookie", "(set_cookie)"),
        ("GET", "/stale", "is stale"),
        ("GET", "/stale", "if the targets fail, it can be served for "),
        ("POST", "/", "bypasses"),
    ] {
        let (action, text) = explained(&proxy, method, path, "de");
        assert_eq!(action, "targets");
        assert!(text.contains(reason), "{text}");
    }
}
