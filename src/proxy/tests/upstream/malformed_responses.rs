//! Targets that violate the protocol do no harm to others (THREATS T4, T5).

use std::assert_matches;
use std::io::{Read, Write};
use std::net::TcpStream;

use tradewind_model::rule::Balance;

use crate::tests::test_proxy::{Origin, TestProxy, field, forward, read_until, status};

#[test]
fn malformed_response_returns_502() {
    fn odd(head: &str, stream: &mut TcpStream) -> bool {
        let long = format!("HTTP/1.1 200 OK\r\nx: {}\r\n\r\n", "y".repeat(200 << 10));
        let answer = match head.split(' ').nth(1) {
            Some("/lengths") => {
                "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab"
            }
            Some("/length") => "HTTP/1.1 200 OK\r\ncontent-length: +5\r\n\r\nhello",
            Some("/head") => long.as_str(),
            Some("/name") => "HTTP/1.1 200 OK\r\nna me: x\r\ncontent-length: 0\r\n\r\n",
            _ => "",
        };
        let _ = stream.write_all(answer.as_bytes());
        false
    }

    let origin = Origin::start(odd);
    for path in ["/lengths", "/length", "/head", "/name", "/nothing"] {
        let proxy = TestProxy::start(forward(&[origin.address]));
        let answer =
            proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"));
        assert_eq!(status(&answer), 502, "{path}: {answer}");
        assert!(field(&answer, "proxy-status").is_some(), "{path}");
    }
}

#[test]
fn chunked_response_with_content_length_prevents_connection_reuse() {
    fn both(_: &str, stream: &mut TcpStream) -> bool {
        let answer = "HTTP/1.1 200 OK\r\ncontent-length: 3\r\ntransfer-encoding: chunked\r\n\r\n\
                      5\r\nhello\r\n0\r\n\r\n";
        stream.write_all(answer.as_bytes()).is_ok()
    }
    let origin = Origin::start(both);
    let proxy = TestProxy::start(forward(&[origin.address]));
    for connection in 0..3 {
        let answer = proxy.get();
        assert_eq!(field(&answer, "content-length"), None, "RFC 9112 6.3: {answer}");
        assert!(answer.ends_with("5\r\nhello\r\n0\r\n\r\n"), "not cut by the length: {answer}");
        assert_eq!(origin.next().0, connection, "nothing more is believed of a connection");
    }
}

#[test]
fn unsupported_transfer_encoding_returns_502() {
    fn coded(head: &str, stream: &mut TcpStream) -> bool {
        let codings = match head.split(' ').nth(1) {
            Some("/gzip") => "transfer-encoding: gzip, chunked",
            Some("/unending") => "transfer-encoding: identity",
            _ => "transfer-encoding: chunked\r\ntransfer-encoding: chunked",
        };
        let _ = write!(stream, "HTTP/1.1 200 OK\r\n{codings}\r\n\r\n1\r\nx\r\n0\r\n\r\n");
        false
    }
    let origin = Origin::start(coded);
    for path in ["/gzip", "/unending", "/twice"] {
        let proxy = TestProxy::start(forward(&[origin.address]));
        let answer =
            proxy.raw(&format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"));
        assert_eq!(status(&answer), 502, "RFC 9112 6.1, {path}: {answer}");
    }
}

#[test]
fn content_length_is_stripped_from_204_response() {
    fn empty(_: &str, stream: &mut TcpStream) -> bool {
        stream.write_all(b"HTTP/1.1 204 No Content\r\ncontent-length: 7\r\n\r\n").is_ok()
    }
    let origin = Origin::start(empty);
    let answer = TestProxy::start(forward(&[origin.address])).get();
    assert_eq!((status(&answer), field(&answer, "content-length")), (204, None), "RFC 9110 8.6");
}

#[test]
fn unsolicited_response_is_never_used_for_next_request() {
    fn pushy(_: &str, stream: &mut TcpStream) -> bool {
        let one = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nmine";
        let two = "HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nforged";
        stream.write_all(format!("{one}{two}").as_bytes()).is_ok()
    }
    let origin = Origin::start(pushy);
    let proxy = TestProxy::start(forward(&[origin.address]));
    for _ in 0..5 {
        let answer = proxy.get();
        assert!(!answer.contains("forged"), "{answer}");
        assert_matches!(status(&answer), 200 | 502, "{answer}");
    }
}

/// Answers before the request body has come, and reads no more of it.
fn early(_: &str, stream: &mut TcpStream) -> bool {
    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nearly");
    std::thread::park_timeout(crate::tests::test_proxy::TEST_TIMEOUT);
    false
}

#[test]
fn connection_with_unfinished_upload_is_not_reused() {
    let origin = Origin::start(early);
    let mut rule = forward(&[origin.address]);
    rule.balance = Balance::RoundRobin;
    let proxy = TestProxy::start(rule);

    let mut client = proxy.client();
    // The body is larger than all buffers on the way, so a part of it stays unsent.
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", 64 << 20);
    client.write_all(head.as_bytes()).unwrap();
    let writer = {
        let mut client = client.try_clone().unwrap();
        std::thread::spawn(move || {
            let block = vec![b'x'; 1 << 20];
            for _ in 0..64 {
                if client.write_all(&block).is_err() {
                    return;
                }
            }
        })
    };

    assert!(read_until(&mut client, "early").is_some(), "the early answer comes through");
    assert_eq!(origin.next().0, 0);

    let answer = proxy.get();
    assert!(answer.ends_with("early"), "{answer}");
    assert_eq!(origin.next().0, 1, "on a connection of its own");

    let _ = client.shutdown(std::net::Shutdown::Both);
    let _ = client.read(&mut [0u8; 1]);
    writer.join().unwrap();
}

#[test]
fn early_413_is_forwarded_despite_connection_reset() {
    fn refuse(_: &str, stream: &mut TcpStream) -> bool {
        let _ = stream.read(&mut [0u8; 1]);
        let refusal = "HTTP/1.1 413 Too Much\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        let _ = stream.write_all(refusal.as_bytes());
        // Closing with unread data causes a reset.
        false
    }

    let origin = Origin::start(refuse);
    let proxy = TestProxy::start(forward(&[origin.address]));

    for round in 0..20 {
        let mut client = proxy.client();
        let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", 64 << 20);
        client.write_all(head.as_bytes()).unwrap();
        let mut sending = client.try_clone().unwrap();
        let writer =
            std::thread::spawn(move || while sending.write_all(&[b'x'; 1 << 16]).is_ok() {});
        let answer = read_until(&mut client, "\r\n\r\n").unwrap_or_default();
        assert_eq!(status(&answer), 413, "{round}: {answer}");
        let _ = client.shutdown(std::net::Shutdown::Both);
        writer.join().unwrap();
    }
}
