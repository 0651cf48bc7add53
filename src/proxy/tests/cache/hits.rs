//! What a client gets from a fresh entry, and which requests go past the cache.

use std::io::{Read, Write};

use serde_json::json;
use tradewind_model::reports::traffic::Requests;

use super::scripted::{CachingProxy, Client, FRESH};
use crate::tests::downstream::draining::long_hot_restart_grace;
use crate::tests::downstream::http2;
use crate::tests::test_proxy::{Setup, block_on};

const TAGGED: &str = "cache-control: max-age=60\r\netag: \"1\"\r\n\
                      last-modified: Tue, 15 Nov 1994 08:12:31 GMT\r\n";

#[test]
fn cache_hit_has_age_and_new_request_id() {
    let proxy = CachingProxy::start();
    let fields = "cache-control: max-age=600\r\nage: 30\r\nx-request-id: first\r\nx-own: 1\r\n\
                  surrogate-key: a b\r\ncache-tag: c\r\ncache-groups: \"d\"\r\n";
    let miss = proxy.miss("GET /", "", fields, "page");
    assert_eq!((miss.text(), miss.cache_status()), ("page", "fwd=uri-miss; stored"));

    let hit = proxy.hit("GET /", "x-request-id: second\r\ncache-control: no-cache\r\n");
    assert_eq!((hit.status(), hit.text(), hit.field("x-own")), (200, "page", Some("1")));
    assert_eq!(hit.field("x-request-id"), Some("second"));
    let age: u64 = hit.field("age").unwrap().parse().unwrap();
    assert!(age >= 30);
    assert_eq!(hit.cache_status(), format!("hit; ttl={}", 600 - age));
    for name in ["surrogate-key", "cache-tag", "cache-groups"] {
        assert_eq!((miss.field(name), hit.field(name)), (None, None), "{name}");
    }
}

#[test]
fn http2_client_hits_entry_cached_over_http1() {
    let proxy = CachingProxy::start();
    let page = "x".repeat(300_000);
    proxy.miss("GET /", "", FRESH, &page);
    block_on(async {
        let client = http2::connect(&proxy.inner, &h2::client::Builder::new()).await;
        let response = http2::ask(&client, http2::get("http://shop/")).await.unwrap();
        assert_eq!(response.headers()["content-length"], "300000");
        assert!(http2::whole(response.into_body()).await.unwrap().0 == page);
    });
    assert!(proxy.target.is_left_alone());
}

#[test]
fn old_process_bypasses_cache_after_hot_restart() {
    let setup = Setup { bounds: long_hot_restart_grace(), ..Setup::default() };
    let proxy = CachingProxy::set_up(&json!({}), setup);
    let mut idle = proxy.inner.client();
    proxy.miss("GET /", "", FRESH, "purged in the new process");
    proxy.hit("GET /", "");
    proxy.inner.hot_restart();
    idle.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\n\r\n").unwrap();
    proxy.target.next().respond(200, FRESH, "new");
    let reply = Client(idle).reply();
    assert_eq!((reply.text(), reply.cache_status()), ("new", "fwd=bypass; detail=handed_over"));
}

#[test]
fn cache_status_explains_why_response_is_not_stored() {
    let proxy = CachingProxy::start();
    for (fields, reason) in [
        ("", "no_lifetime"),
        ("cache-control: private, max-age=60\r\n", "private"),
        ("cache-control: max-age=60\r\nset-cookie: a=1\r\n", "set_cookie"),
    ] {
        for body in ["first", "second"] {
            let reply = proxy.miss("GET /", "", fields, body);
            assert_eq!(reply.text(), body);
            assert_eq!(reply.cache_status(), format!("fwd=uri-miss; detail={reason}"));
        }
    }
    proxy.miss("GET /", "", FRESH, "stored at last");
    assert_eq!(proxy.hit("GET /", "").text(), "stored at last");
}

#[test]
fn head_request_reads_but_does_not_fill_cache() {
    let proxy = CachingProxy::start();
    let client = proxy.send("HEAD /", "");
    let mut pending = proxy.target.next();
    assert!(pending.head.starts_with("HEAD / "));
    pending
        .write(format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n{FRESH}\r\n"));
    assert_eq!(client.reply().field("content-length"), Some("4"));

    let client = proxy.send("GET /", "");
    let mut pending = proxy.target.next();
    pending.begin_chunks(FRESH);
    pending.chunk(b"page");
    pending.chunk(b"");
    assert_eq!(client.reply().text(), "page");
    let head = proxy.hit("HEAD /", "");
    assert_eq!((head.text(), head.field("content-length")), ("", Some("4")));
}

#[test]
fn cache_answers_conditional_requests() {
    let proxy = CachingProxy::start();
    let client = proxy.send("GET /", "if-none-match: \"1\"\r\n");
    let pending = proxy.target.next();
    assert_eq!(pending.field("if-none-match"), None);
    pending.respond(200, TAGGED, "page");
    assert_eq!(client.reply().status(), 304);
    proxy.await_in_flight(0);

    for (condition, status, body) in [
        ("if-none-match: W/\"0\", \"1\"\r\n", 304, ""),
        ("if-none-match: \"2\"\r\n", 200, "page"),
        ("if-modified-since: Tue, 15 Nov 1994 08:12:31 GMT\r\n", 304, ""),
        ("if-modified-since: Tue, 15 Nov 1994 08:12:30 GMT\r\n", 200, "page"),
    ] {
        let hit = proxy.hit("GET /", condition);
        assert_eq!((hit.status(), hit.text()), (status, body), "{condition}");
        assert_eq!(hit.field("etag"), Some("\"1\""));
    }
}

#[test]
fn range_requests_are_served_from_cache() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", TAGGED, "0123456789");
    for (headers, status, range, body) in [
        ("range: bytes=2-4\r\n", 206, Some("bytes 2-4/10"), "234"),
        ("range: bytes=-2\r\nif-range: \"1\"\r\n", 206, Some("bytes 8-9/10"), "89"),
        ("range: bytes=-2\r\nif-range: \"2\"\r\n", 200, None, "0123456789"),
        ("range: bytes=10-\r\n", 416, Some("bytes */10"), ""),
    ] {
        let hit = proxy.hit("GET /", headers);
        assert_eq!((hit.status(), hit.field("content-range"), hit.text()), (status, range, body));
    }
}

#[test]
fn concurrent_range_misses_share_one_streaming_fetch() {
    let proxy = CachingProxy::start();
    let [early, late] =
        ["0-1", "3-"].map(|range| proxy.send("GET /", &format!("range: bytes={range}\r\n")));
    let mut whole = proxy.target.next();
    assert_eq!(whole.field("range"), None);
    proxy.await_in_flight(3);
    whole.write(format!("HTTP/1.1 200 OK\r\ncontent-length: 6\r\n{FRESH}\r\n0123"));
    let early = early.reply();
    assert_eq!(
        (early.status(), early.field("content-range"), early.text()),
        (206, Some("bytes 0-1/6"), "01")
    );
    whole.write("45");
    assert_eq!(late.reply().text(), "345");
    assert_eq!(proxy.hit("GET /", "").text(), "012345");
}

#[test]
fn conditional_and_range_requests_work_on_uncacheable_responses() {
    let proxy = CachingProxy::start();
    for (path, headers, expected) in [
        ("a", "if-none-match: \"1\"", (304, "")),
        ("b", "if-none-match: \"0\"", (200, "0123")),
        ("c", "range: bytes=1-2", (206, "12")),
    ] {
        let reply = proxy.miss(
            &format!("GET /{path}"),
            &format!("{headers}\r\n"),
            "etag: \"1\"\r\n",
            "0123",
        );
        assert_eq!((reply.status(), reply.text()), expected);
    }
}

#[test]
fn errors_are_cached_briefly_by_default() {
    for (settings, status, seconds) in [
        (json!({}), 500, 1..=5),
        (json!({}), 429, 1..=5),
        (json!({}), 404, 31..=60),
        (json!({ "errorTtl": "30s" }), 500, 6..=30),
    ] {
        let proxy = CachingProxy::with(&json!({ "filters": [{ "cache": settings }] }));
        let client = proxy.send("GET /", "");
        proxy.target.next().respond(status, FRESH, "error");
        assert_eq!(client.reply().cache_status(), "fwd=uri-miss; stored");
        let ttl: u32 = proxy.hit("GET /", "").cache_status()["hit; ttl=".len()..].parse().unwrap();
        assert!(seconds.contains(&ttl), "{status}: {ttl}");
    }
}

#[test]
fn uncacheable_requests_bypass_cache() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", "", FRESH, "stored");
    for (request, headers, status) in [
        ("OPTIONS /", "", "fwd=method"),
        ("GET /", "x-original-url: /admin\r\n", "fwd=bypass; detail=override"),
        ("GET /", "x_http_method_override: DELETE\r\n", "fwd=bypass; detail=override"),
        ("GET /", "if-match: \"1\"\r\n", "fwd=bypass; detail=precondition"),
    ] {
        let reply = proxy.miss(request, headers, FRESH, "other");
        assert_eq!((reply.text(), reply.cache_status()), ("other", status), "{headers}");
    }
    let mut client = proxy.send("GET /", "content-length: 1\r\n");
    client.0.write_all(b"x").unwrap();
    let mut pending = proxy.target.next();
    pending.stream.read_exact(&mut [0]).unwrap();
    pending.respond(200, FRESH, "other");
    assert_eq!(client.reply().cache_status(), "fwd=bypass; detail=body");
    assert_eq!(proxy.hit("GET /", "").text(), "stored");
}

#[test]
fn signed_s3_request_reaches_target_unchanged() {
    let proxy = CachingProxy::start();
    let signing = |names: &str| {
        format!("authorization: AWS4-HMAC-SHA256 SignedHeaders={names}, Signature=0\r\n")
    };

    for (request, signature, line) in [
        ("GET /a", signing("host;range"), "range: bytes=0-3"),
        ("GET /b", signing("host;if-none-match;x-amz-date"), "if-none-match: \"1\""),
        ("GET /c", signing("accept-encoding;host"), "accept-encoding: gzip, deflate"),
        ("GET /d?X-Amz-SignedHeaders=host%3Brange&a=b", String::new(), "range: bytes=0-3"),
        ("GET /e", "authorization: SharedKey a:b\r\n".to_owned(), "range: bytes=0-3"),
        ("HEAD /f", signing("host"), "accept: */*"),
    ] {
        let client = proxy.send(request, &format!("{signature}{line}\r\n"));
        let pending = proxy.target.next();
        assert!(
            pending.head.starts_with(request) && pending.head.contains(line),
            "{}",
            pending.head
        );
        pending.respond(200, FRESH, "");
        assert_eq!(client.reply().cache_status(), "fwd=bypass; detail=signed");
    }
}

#[test]
fn presigned_s3_url_is_cached() {
    let proxy = CachingProxy::start();
    let presigned = "GET /g?X-Amz-SignedHeaders=host";

    proxy.miss(presigned, "", FRESH, "stored");
    assert_eq!(proxy.hit(presigned, "range: bytes=0-3\r\n").text(), "stor");
}

#[test]
fn successful_delete_invalidates_its_url_and_location() {
    let when = json!([{ "methods": ["GET"] }]);
    let proxy = CachingProxy::with(&json!({ "filters": [{ "cache": {}, "when": when }] }));
    for path in ["/a", "/b", "/c"] {
        proxy.miss(&format!("GET {path}"), "", FRESH, "old");
    }
    let client = proxy.send("DELETE /a", "");
    proxy.target.next().respond(403, "", "");
    assert_eq!(client.reply().cache_status(), "", "the filter does not apply");
    proxy.hit("GET /a", "");

    proxy.miss(
        "DELETE /a",
        "",
        "location: http://shop/b\r\ncontent-location: http://other/c\r\n",
        "",
    );
    assert_eq!(proxy.miss("GET /a", "", FRESH, "new").text(), "new");
    assert_eq!(proxy.miss("GET /b", "", FRESH, "new").text(), "new");
    proxy.hit("GET /c", "");
}

#[test]
fn response_filters_run_on_every_cache_hit() {
    let template = json!({ "name": "x-for", "template": "{header.x-who}" });
    let filters = json!([{ "cache": {} }, { "responseHeaders": { "add": [template] } }]);
    let proxy = CachingProxy::with(&json!({ "filters": filters }));
    let client = proxy.send("GET /", "x-who: anna\r\n");
    proxy.target.next().respond(
        301,
        &format!("{FRESH}location: {}/new\r\n", proxy.target.url()),
        "",
    );
    assert_eq!(client.reply().field("location"), Some("http://shop/new"));

    let hit = proxy.hit("GET /", "x-who: bob\r\n");
    assert_eq!((hit.status(), hit.field("location")), (301, Some("http://shop/new")));
    assert_eq!(hit.field("x-for"), Some("bob"));
    assert!(!hit.head.contains("anna"), "{}", hit.head);
}

#[test]
fn cached_error_uses_current_error_page() {
    let mut proxy = CachingProxy::start();
    let client = proxy.send("GET /", "");
    proxy.target.next().respond(404, FRESH, "the target's text");
    assert_eq!(client.reply().text(), "the target's text");
    let page = json!({ "statuses": ["404"], "replaceTargets": true, "html": "<p>own page</p>" });
    let filters = json!([{ "cache": {} }, { "errors": { "pages": [page] } }]);
    assert!(proxy.inner.put("one", proxy.target.rule(&json!({ "filters": filters }))).is_empty());
    let hit = proxy.hit("GET /", "");
    assert_eq!((hit.status(), hit.text()), (404, "<p>own page</p>"));
}

#[test]
fn cache_hits_skip_concurrency_limit_and_rollout_stats() {
    let proxy = CachingProxy::with(&json!({ "limits": { "maxInFlight": 1 } }));
    proxy.miss("GET /", "", FRESH, "page");
    proxy.await_in_flight(0);
    let slow = proxy.send("GET /slow", "");
    let pending = proxy.target.next();
    assert_eq!(proxy.send("GET /other", "").reply().status(), 503);
    let before = proxy.rollout_stats();
    for _ in 0..5 {
        proxy.hit("GET /", "");
    }
    assert_eq!(proxy.rollout_stats(), before);
    pending.respond(200, "", "");
    slow.reply();
    proxy.await_in_flight(0);
    assert_eq!(proxy.rollout_stats(), Requests { answered: 3, failed: 1 });
}

#[test]
fn cached_response_is_compressed_once_per_encoding() {
    let proxy = CachingProxy::with(&json!({ "filters": [{ "cache": {} }, { "compression": {} }] }));
    let page = "a line of a page\n".repeat(20_000);
    proxy.miss("GET /", "", &format!("{TAGGED}content-type: text/html\r\n"), &page);
    proxy.await_in_flight(0);
    let plain = proxy.store.statistics().bytes;

    let first = proxy.hit("GET /", "accept-encoding: gzip\r\n");
    assert_eq!(first.field("content-encoding"), Some("gzip"));
    assert_eq!(first.field("etag"), Some("W/\"1-tw-gzip\""));
    assert_eq!(first.field("content-length"), Some(&*first.body.len().to_string()));
    let mut read = String::new();
    flate2::read::GzDecoder::new(&*first.body).read_to_string(&mut read).unwrap();
    assert!(read == page);
    let with_gzip = proxy.store.statistics().bytes;
    assert!(with_gzip > plain);
    assert_eq!(proxy.hit("GET /", "accept-encoding: deflate, gzip\r\n").body, first.body);
    assert_eq!(proxy.store.statistics().bytes, with_gzip);

    let zstd = proxy.hit("GET /", "accept-encoding: zstd\r\n");
    assert!(zstd::decode_all(&*zstd.body).unwrap() == page.as_bytes());
    assert!(proxy.hit("GET /", "").text() == page);
    let known = proxy.hit("GET /", "accept-encoding: gzip\r\nif-none-match: W/\"1-tw-gzip\"\r\n");
    assert_eq!((known.status(), known.field("etag")), (304, Some("W/\"1-tw-gzip\"")));
}
