//! Responses that are compressed on their way to the client.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::exchange::shedding::Shedding;
use crate::tests::test_proxy::{Origin, Setup, TestProxy, field, read_until, status};
use crate::transport::buffers::Buffers;

fn rule(origin: &Origin) -> Rule {
    let data = json!({ "filters": [{ "compression": {} }],
                       "targets": [{ "url": format!("http://{}", origin.address) }] });
    rule_data_from_json("one", &data).unwrap().rule
}

fn line(number: usize) -> String {
    format!("line {number} of a page that is long\n")
}

fn page(head: &str, stream: &mut TcpStream) -> bool {
    let text: String = (0..20_000).map(line).collect();
    let fields = "content-type: text/html\r\netag: \"1\"\r\naccept-ranges: bytes";
    let answer = format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {}\r\n\r\n", text.len());
    let body = if head.starts_with("HEAD") { "" } else { &text };
    stream.write_all(format!("{answer}{body}").as_bytes()).is_ok()
}

fn ask(proxy: &TestProxy, method: &str, accepted: &str) -> (String, Vec<u8>) {
    let mut client = proxy.client();
    let request = format!("{method} / HTTP/1.0\r\nhost: a\r\naccept-encoding: {accepted}\r\n\r\n");
    client.write_all(request.as_bytes()).unwrap();
    let head = read_until(&mut client, "\r\n\r\n").unwrap();
    let mut body = Vec::new();
    client.read_to_end(&mut body).unwrap();
    (head, body)
}

#[test]
fn compressed_page_round_trips_in_every_encoding() {
    let origin = Origin::start(page);
    let proxy = TestProxy::start(rule(&origin));
    let expected: String = (0..20_000).map(line).collect();

    for (accepted, coding) in [("gzip", "gzip"), ("br, gzip", "br"), ("zstd, br, gzip", "zstd")] {
        let (head, body) = ask(&proxy, "GET", accepted);
        assert_eq!(field(&head, "content-encoding"), Some(coding), "{head}");
        assert_eq!(field(&head, "etag"), Some(&*format!("W/\"1-tw-{coding}\"")));
        assert_eq!(
            (field(&head, "vary"), field(&head, "accept-ranges")),
            (Some("accept-encoding"), None)
        );

        let mut read = String::new();
        match coding {
            "gzip" => flate2::read::GzDecoder::new(&*body).read_to_string(&mut read),
            "br" => brotli::Decompressor::new(&*body, 4_096).read_to_string(&mut read),
            _ => zstd::stream::read::Decoder::new(&*body).unwrap().read_to_string(&mut read),
        }
        .unwrap();
        assert!(read == expected && body.len() < expected.len() / 5, "{coding}: {}", body.len());

        let (of_head, body) = ask(&proxy, "HEAD", accepted);
        assert_eq!(field(&of_head, "content-encoding"), Some(coding));
        assert!(body.is_empty() && field(&of_head, "content-length").is_none(), "{of_head}");
    }

    let (head, body) = ask(&proxy, "GET", "identity");
    assert!(body == expected.as_bytes() && field(&head, "vary") == Some("accept-encoding"));
}

/// Sends a line, and the rest only when the test has ended.
fn slow(_: &str, stream: &mut TcpStream) -> bool {
    let head = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ntransfer-encoding: chunked\r\n\r\n";
    let _ = stream.write_all(format!("{head}7\r\nfirst \n\r\n").as_bytes());
    std::thread::sleep(Duration::from_mins(1));
    false
}

#[test]
fn compression_flushes_partial_body_immediately() {
    let origin = Origin::start(slow);
    let proxy = TestProxy::start(rule(&origin));
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.0\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n").unwrap();
    let head = read_until(&mut client, "\r\n\r\n").unwrap();
    assert_eq!(field(&head, "content-encoding"), Some("gzip"));
    let mut read = [0; 7];
    flate2::read::GzDecoder::new(&mut client).read_exact(&mut read).unwrap();
    assert_eq!(&read, b"first \n");
}

/// `/log` never ends; everything else is a page.
fn log_or_page(head: &str, stream: &mut TcpStream) -> bool {
    if head.starts_with("GET /log ") { slow(head, stream) } else { page(head, stream) }
}

fn proxy_with_memory(origin: &Origin, bytes: usize) -> TestProxy {
    let shedding = Arc::new(Shedding::beyond(1_000, Buffers::of(bytes)));
    TestProxy::set_up(rule(origin), Setup { shedding, ..Setup::default() })
}

#[test]
fn open_streams_do_not_exhaust_compression_memory() {
    let origin = Origin::start(log_or_page);
    let proxy = proxy_with_memory(&origin, 8 << 20);
    let follow = |_| {
        let mut client = proxy.client();
        client.write_all(b"GET /log HTTP/1.0\r\naccept-encoding: br, gzip\r\n\r\n").unwrap();
        let head = read_until(&mut client, "\r\n\r\n").unwrap();
        (field(&head, "content-encoding").unwrap().to_owned(), client)
    };
    let mut streams: Vec<(String, TcpStream)> = (0..20).map(follow).collect();
    assert_eq!(streams.iter().filter(|(coding, _)| coding == "br").count(), 2);
    let mut read = [0; 7];
    flate2::read::GzDecoder::new(&mut streams[19].1).read_exact(&mut read).unwrap();
    assert_eq!(&read, b"first \n");

    assert_eq!(field(&ask(&proxy, "GET", "br").0, "content-encoding"), Some("br"));
    assert!(proxy.shown().contains("tradewind_compression_memory_shortages_total 18\n"));
}

#[test]
fn compression_falls_back_when_memory_is_short() {
    let origin = Origin::start(page);
    let proxy = proxy_with_memory(&origin, 0);
    let expected: String = (0..20_000).map(line).collect();
    let (head, body) = ask(&proxy, "GET", "zstd, gzip");
    assert_eq!(field(&head, "content-encoding"), Some("gzip"));
    let mut read = String::new();
    flate2::read::GzDecoder::new(&*body).read_to_string(&mut read).unwrap();
    assert!(read == expected && body.len() < expected.len() / 5, "{}", body.len());

    let (head, body) = ask(&proxy, "GET", "zstd");
    assert!(body == expected.as_bytes());
    assert_eq!(field(&head, "vary"), Some("accept-encoding"));
    assert_eq!(field(&head, "etag"), Some("\"1\""));
}

/// Documents in their version 1, which compare tags as RFC 9110 says. A 304 has only the tag.
fn documents(head: &str, stream: &mut TcpStream) -> bool {
    let (kind, tag, length) = match head.split(' ').nth(1).unwrap() {
        "/image" => ("image/png", "\"1\"", 2_000),
        "/short" => ("text/plain", "\"1\"", 10),
        "/weak" => ("text/plain", "W/\"1\"", 2_000),
        _ => ("text/plain", "\"1\"", 2_000),
    };
    let tags = |name| field(head, name).into_iter().flat_map(|list| list.split(", "));
    let is_cached = tags("if-none-match").any(|sent| sent.trim_start_matches("W/") == "\"1\"");
    let answer = if head.starts_with("PUT") {
        let is_current = tags("if-match").any(|sent| sent == tag && !tag.starts_with("W/"));
        format!("{} Saved\r\ncontent-length: 0\r\n\r\n", if is_current { 200 } else { 412 })
    } else if is_cached || field(head, "if-modified-since").is_some() {
        format!("304 Not Modified\r\netag: {tag}\r\n\r\n")
    } else {
        let fields = format!("etag: {tag}\r\ncontent-type: {kind}\r\ncontent-length: {length}");
        format!("200 OK\r\n{fields}\r\n\r\n{}", "a".repeat(length))
    };
    stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).is_ok()
}

const GZIP: &str = "accept-encoding: gzip\r\n";

fn request(proxy: &TestProxy, line: &str, more: &str) -> String {
    proxy.raw(&format!("{line} HTTP/1.0\r\nhost: a\r\n{more}\r\n"))
}

#[test]
fn if_match_accepts_etag_of_compressed_response() {
    let origin = Origin::start(documents);
    let mut proxy = TestProxy::start(rule(&origin));
    let read = request(&proxy, "GET /text", GZIP);
    let tag = field(&read, "etag").unwrap();
    let save = |proxy: &TestProxy, tags: &str| {
        status(&request(proxy, "PUT /text", &format!("if-match: {tags}\r\n")))
    };
    assert_eq!(save(&proxy, tag), 200);
    assert_eq!(save(&proxy, &format!("\"0\", {tag}")), 200);
    assert_eq!(save(&proxy, &tag.replace('1', "0")), 412, "an older version");
    assert!(proxy.put("one", crate::tests::test_proxy::forward(&[origin.address])).is_empty());
    assert_eq!(save(&proxy, tag), 200, "through a rule without compression");
}

#[test]
fn weak_etag_and_if_range_are_forwarded_unchanged() {
    let origin = Origin::start(documents);
    let proxy = TestProxy::start(rule(&origin));
    for (name, tag) in [("if-match", "W/\"1\""), ("if-range", "W/\"1-tw-gzip\"")] {
        request(&proxy, "GET /text", &format!("{GZIP}if-none-match: \"0\"\r\n{name}: {tag}\r\n"));
        assert_eq!(field(&origin.next().1, name), Some(tag));
    }
}

#[test]
fn not_modified_response_keeps_etag_and_vary() {
    let origin = Origin::start(documents);
    let proxy = TestProxy::start(rule(&origin));
    let date = "if-modified-since: Thu, 01 Jan 2026 00:00:00 GMT\r\n";

    for (path, accepted, is_by_date) in [
        ("/text", GZIP, false),
        ("/text", "accept-encoding: gzip, br\r\n", false),
        ("/text", "", false),
        ("/text", GZIP, true),
        ("/text", "", true),
        ("/weak", GZIP, false),
        ("/image", GZIP, false),
        ("/short", GZIP, false),
    ] {
        let whole = request(&proxy, &format!("GET {path}"), accepted);
        let by_tag = format!("if-none-match: {}\r\n", field(&whole, "etag").unwrap());
        let condition = if is_by_date { date } else { &by_tag };

        let confirmed = request(&proxy, &format!("GET {path}"), &format!("{accepted}{condition}"));

        assert_eq!(status(&confirmed), 304, "{path} {accepted}");
        for name in ["etag", "vary"] {
            assert_eq!(
                field(&confirmed, name),
                field(&whole, name),
                "{path} {accepted}{condition}"
            );
        }
    }
}

#[test]
fn revalidation_matches_only_encodings_that_client_accepts() {
    let origin = Origin::start(documents);
    let proxy = TestProxy::start(rule(&origin));
    for (stored, expected, tag) in [
        (r#"W/"1-tw-br", W/"0-tw-gzip", W/"1-tw-gzip""#, 304, r#"W/"1-tw-gzip""#),
        (r#"W/"1-tw-br""#, 200, r#"W/"1-tw-gzip""#),
        // A stored tag may lack the suffix that names the coding.
        (r#"W/"1""#, 304, r#"W/"1""#),
    ] {
        let answer = request(&proxy, "GET /text", &format!("{GZIP}if-none-match: {stored}\r\n"));
        assert_eq!((status(&answer), field(&answer, "etag")), (expected, Some(tag)), "{stored}");
        assert_eq!(field(&answer, "vary"), Some("accept-encoding"), "{stored}");
    }
}
