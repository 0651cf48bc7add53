//! The PROXY protocol: read from configured load balancers, and required of them.

use std::io::Write;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use tradewind_model::network::Network;

use super::tls::TestCertificates;
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, field, forward, ok, read_all, read_until, status,
};

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
const LINE: &[u8] = b"PROXY TCP4 203.0.113.9 127.0.0.1 5555 80\r\n";

fn behind_a_balancer() -> Setup {
    Setup { proxy_protocol_peers: vec![Network::parse("127.0.0.0/8").unwrap()], ..Setup::default() }
}

/// Version 2 with an IPv6 client and an extension.
fn binary() -> Vec<u8> {
    let mut header = b"\r\n\r\n\0\r\nQUIT\n".to_vec();
    header.extend([0x21, 0x21, 0, 40]);
    let client: std::net::Ipv6Addr = "2001:db8::9".parse().unwrap();
    header.extend(client.octets());
    header.extend([0; 20]);
    header.extend([4, 0, 1, 7]);
    header
}

#[test]
fn proxy_protocol_header_sets_client_address() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::set_up(forward(&[origin.address]), behind_a_balancer());
    let local = [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[0x20, 0, 0, 0]].concat();
    for (header, client) in [
        (LINE.to_vec(), "203.0.113.9"),
        (binary(), "2001:db8::9"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1"),
        (local, "127.0.0.1"),
    ] {
        let mut stream = proxy.client();
        stream.write_all(&[&header[..], GET].concat()).unwrap();
        assert_eq!(status(&read_all(&mut stream)), 200);
        assert_eq!(field(&origin.next().1, "x-forwarded-for"), Some(client));
        // The same, a byte at a time.
        let mut stream = proxy.client();
        stream.set_nodelay(true).unwrap();
        for byte in [&header[..], GET].concat() {
            stream.write_all(&[byte]).unwrap();
        }
        assert_eq!(status(&read_all(&mut stream)), 200);
        assert_eq!(field(&origin.next().1, "x-forwarded-for"), Some(client));
    }
}

#[test]
fn forwarding_headers_are_trusted_alongside_proxy_protocol() {
    let origin = Origin::start(ok);
    let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
    let setup = Setup { trusted_proxies, ..behind_a_balancer() };
    let proxy = TestProxy::set_up(forward(&[origin.address]), setup);
    let ask = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
                x-forwarded-for: 203.0.113.9\r\nx-forwarded-proto: https\r\n\r\n";
    let mut stream = proxy.client();
    stream.write_all(&[LINE, ask].concat()).unwrap();
    assert_eq!(status(&read_all(&mut stream)), 200);
    let (_, head) = origin.next();
    assert_eq!(field(&head, "x-forwarded-proto"), Some("https"));
    assert_eq!(field(&head, "x-forwarded-for"), Some("203.0.113.9"));
}

#[test]
fn proxy_protocol_ssl_flag_sets_https_scheme() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::set_up(forward(&[origin.address]), behind_a_balancer());
    for (flags, scheme) in [(1, "https"), (0, "http")] {
        let mut header = b"\r\n\r\n\0\r\nQUIT\n".to_vec();
        header.extend([0x21, 0x11, 0, 20, 203, 0, 113, 9, 127, 0, 0, 1, 0, 5, 1, 187]);
        header.extend([0x20, 0, 5, flags, 0, 0, 0, 0]);
        let mut stream = proxy.client();
        stream.write_all(&[&header[..], GET].concat()).unwrap();
        assert_eq!(status(&read_all(&mut stream)), 200);
        assert_eq!(field(&origin.next().1, "x-forwarded-proto"), Some(scheme));
    }
}

#[test]
fn missing_or_malformed_proxy_header_is_rejected() {
    let origin = Origin::start(ok);
    let bounds = Bounds { handshake: Duration::from_millis(200), ..Bounds::default() };
    let proxy =
        TestProxy::set_up(forward(&[origin.address]), Setup { bounds, ..behind_a_balancer() });
    let long = [&b"PROXY TCP4 "[..], &[b'1'; 200], b"\r\n"].concat();
    let oversized = [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[0x21, 0x11, 0xff, 0xff]].concat();
    let twice = [LINE, LINE].concat();
    let cases: [&[u8]; 6] = [b"", b"PROXY TCP4 203.0.113.9 127", &long, &oversized, b"", &twice];
    for header in cases {
        let mut stream = proxy.client();
        let _ = stream.write_all(&[header, GET].concat());
        let answer = read_all(&mut stream);
        assert!(!answer.contains(" 200 "), "{header:?}: {answer}");
    }
    let mut silent = proxy.client();
    assert_eq!(read_all(&mut silent), "");
    assert!(origin.is_left_alone());
    // The two that come with something else behind a whole header are refused as requests.
    let shown = proxy.shown();
    let counted = shown.lines().find(|line| line.starts_with("tradewind_proxy_headers_missing"));
    assert_eq!(counted, Some("tradewind_proxy_headers_missing_total 6"));
}

#[test]
fn proxy_header_from_untrusted_peer_is_rejected() {
    let origin = Origin::start(ok);
    let proxy_protocol_peers = vec![Network::parse("192.0.2.0/24").unwrap()];
    let proxy = TestProxy::set_up(
        forward(&[origin.address]),
        Setup { proxy_protocol_peers, ..Setup::default() },
    );
    let mut stream = proxy.client();
    stream.write_all(&[LINE, GET].concat()).unwrap();
    assert_eq!(status(&read_all(&mut stream)), 400);
    assert!(origin.is_left_alone());
    assert_eq!(status(&proxy.get()), 200);
    assert_eq!(field(&origin.next().1, "x-forwarded-for"), Some("127.0.0.1"));
}

#[test]
fn proxy_header_is_read_before_tls_handshake() {
    let origin = Origin::start(ok);
    let tls_files = TestCertificates::new();
    let certificates = Some(tls_files.certificates.clone());
    let setup = Setup { certificates, ..behind_a_balancer() };
    let proxy = TestProxy::set_up(forward(&[origin.address]), setup);
    let mut plain = proxy.client();
    plain.write_all(LINE).unwrap();
    let name = ServerName::try_from("shop.example").unwrap();
    let connection = ClientConnection::new(tls_files.client(&[]), name).unwrap();
    let mut stream = StreamOwned::new(connection, plain);
    stream.write_all(b"GET / HTTP/1.1\r\nhost: shop.example\r\n\r\n").unwrap();
    assert!(read_until(&mut stream, "\r\n\r\nok").is_some());
    assert_eq!(field(&origin.next().1, "x-forwarded-for"), Some("203.0.113.9"));
}
