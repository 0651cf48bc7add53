//! Unusual but valid heads of requests and responses.

use std::io::{Read, Write};
use std::net::TcpStream;

use h2::client::Builder;

use crate::tests::downstream::http2::{ask, connect, get, whole};
use crate::tests::test_proxy::{
    Origin, TestProxy, echo, field, forward, ok, read_all, read_until, status, with_runtime as run,
};

/// So many small fields.
fn fields(many: usize) -> String {
    (0..many).map(|number| format!("x-{number}: {number}\r\n")).collect()
}

#[test]
fn unsafe_characters_in_request_uri_are_percent_encoded() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = proxy.client();

    let cases: [(&[u8], &str); 8] = [
        (b"/search?q=\"a\"<b>`c`", "/search?q=%22a%22%3Cb%3E%60c%60"),
        (b"/<a>/`b`?c", "/%3Ca%3E/%60b%60?c"),
        (b"/a|b/{c}/d^e?{f}|g^h`i", "/a|b/{c}/d^e?{f}|g^h`i"),
        (b"/\"a\"", "/\"a\""),
        ("/caf\u{e9}?\u{e9}".as_bytes(), "/caf\u{e9}?\u{e9}"),
        (b"/caf\xe9", "/caf%E9"),
        (b"/\"a?\"", "/%22a?%22"),
        (b"http://a/?<", "/?%3C"),
    ];

    for cut in [0, 1, 9, 13, 30] {
        for (target, seen) in cases {
            let line =
                [b"GET ", target, b" HTTP/1.1\r\nhost: a\r\nx-raw: \"<`\xe9>\"\r\n\r\n"].concat();
            let (first, second) = line.split_at(cut);
            client.write_all(first).unwrap();
            if cut > 0 {
                // Encourage two separate reads. The test also passes if there is only one.
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
            client.write_all(second).unwrap();

            let answer = read_until(&mut client, "\r\n\r\nok").unwrap();
            assert_eq!(status(&answer), 200, "{seen}: {answer}");
            let (_, head) = origin.next();
            assert!(head.starts_with(&format!("GET {seen} HTTP/1.1\r\n")), "{seen}, {cut}: {head}");
            assert_eq!(field(&head, "x-raw"), Some("\"<`\u{fffd}>\""), "{head}");
        }
    }
}

#[test]
fn uri_encoding_leaves_bodies_and_pipelined_requests_intact() {
    let origin = Origin::start(echo);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = proxy.client();
    let body = "GET /\"<a>\" HTTP/1.1\r\nx: \"\r\n\r\n".repeat(2_400);
    let head = format!("POST /?\"a HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n", body.len());

    for (fields, apart) in [(fields(3), false), (fields(200), false), (fields(3), true)] {
        client.write_all(format!("{head}{fields}\r\n").as_bytes()).unwrap();
        if apart {
            origin.next();
        }
        client.write_all(body.as_bytes()).unwrap();
        let answer = read_until(&mut client, "\r\n\r\n").unwrap();
        assert_eq!(status(&answer), 200, "{answer}");
        let mut echoed = vec![0; body.len()];
        client.read_exact(&mut echoed).unwrap();
        assert_eq!(String::from_utf8(echoed).unwrap(), body);
        if !apart {
            origin.next();
        }
    }

    let one = |path: &str| format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
    let ahead = format!("{}{}", one("/?\"1"), one("/2").repeat(120));
    client.write_all(ahead.as_bytes()).unwrap();
    for _ in 0..121 {
        assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 200);
    }
    assert!(origin.next().1.starts_with("GET /?%221 "));
    assert!((0..120).all(|_| origin.next().1.starts_with("GET /2 ")), "each once");
    assert!(origin.is_left_alone());
}

#[test]
fn invalid_request_uri_returns_400() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    for target in ["/a\\b", "/a b", "/\"a\" b", "/\u{1}", "/\"\t\"", "/\u{7f}?<", "<", "\"/a"] {
        let answer = proxy.raw(&format!("GET {target} HTTP/1.1\r\nhost: a\r\n\r\n"));
        assert_eq!(status(&answer), 400, "{target:?}: {answer}");
    }
    assert!(origin.is_left_alone());
}

#[test]
fn forwards_thousand_headers_in_both_directions() {
    fn many(head: &str, stream: &mut TcpStream) -> bool {
        let numbered = |line: &&str| line.as_bytes().get(2).is_some_and(u8::is_ascii_digit);
        let seen = head.lines().filter(|line| line.starts_with("x-")).filter(numbered).count();
        let fields = fields(1_000);
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n{fields}\r\n{seen:4}");
        stream.write_all(answer.as_bytes()).is_ok()
    }

    let origin = Origin::start(many);
    let proxy = TestProxy::start(forward(&[origin.address]));

    let mut client = proxy.client();
    for sent in [1_000, 99, 100, 101, 1_500] {
        let ask = format!("GET / HTTP/1.1\r\nhost: a\r\n{}\r\n", fields(sent));
        client.write_all(ask.as_bytes()).unwrap();
        let head = read_until(&mut client, "\r\n\r\n").unwrap();
        assert_eq!(head.matches("\r\nx-").count(), 1_001, "with x-request-id: {head}");
        let mut seen = [0; 4];
        client.read_exact(&mut seen).unwrap();
        assert_eq!(String::from_utf8_lossy(&seen), format!("{sent:4}"));
        origin.next();
    }

    run(async {
        let sender = connect(&proxy, Builder::new().max_header_list_size(1 << 20)).await;
        let mut request = get("http://a/");
        for number in 0..1_000 {
            let name: http::HeaderName = format!("x-{number}").parse().unwrap();
            request.headers_mut().insert(name, number.into());
        }
        let answer = ask(&sender, request).await.unwrap();
        assert_eq!(answer.headers().len(), 1_003, "with its length, its date and x-request-id");
        assert_eq!(whole(answer.into_body()).await.unwrap().0, "1000");
    });
}

/// Responds with more headers than the proxy accepts.
fn endless(head: &str, stream: &mut TcpStream) -> bool {
    let fields = if head.contains("/long") { fields(20_000) } else { "a:\r\n".repeat(30_000) };
    stream.write_all(format!("HTTP/1.1 200 OK\r\n{fields}\r\n").as_bytes()).is_ok()
}

#[test]
fn oversized_request_headers_return_431() {
    let origin = Origin::start(endless);
    let proxy = TestProxy::start(forward(&[origin.address]));

    for fields in [fields(5_000), "a:\n".repeat(20_000), fields(20_000)] {
        let mut client = proxy.client();
        // The proxy may have refused it before all of it is written.
        let _ = client.write_all(format!("GET / HTTP/1.1\r\nhost: a\r\n{fields}\r\n").as_bytes());
        let answer = read_all(&mut client);
        assert_eq!(status(&answer), 431, "{} bytes: {answer}", fields.len());
    }
    assert!(origin.is_left_alone());
}

#[test]
fn oversized_response_headers_return_502() {
    let origin = Origin::start(endless);
    let proxy = TestProxy::start(forward(&[origin.address]));

    for path in ["/long", "/short"] {
        let answer =
            proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"));
        assert_eq!(status(&answer), 502, "{path}: {answer}");
        let cause = "tradewind-edge; error=http_response_header_section_size";
        assert_eq!(field(&answer, "proxy-status"), Some(cause), "RFC 9209 2.3: {answer}");
    }
}
