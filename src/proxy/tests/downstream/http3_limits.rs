//! What clients of HTTP/3 may send, and how their connections end.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use quinn::{ApplicationClose, ConnectionError, VarInt};

use super::http3::{Client, get, proxy, proxy_with_limits};
use super::tls::TestCertificates;
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, echo, eventually, ok, silent, vast, with_runtime as run,
};
use crate::transport::http3::{codes, varint};

/// How a connection has ended.
async fn code(client: &Client) -> VarInt {
    let ended = tokio::time::timeout(TEST_TIMEOUT, client.connection.closed()).await;
    match ended.expect("the connection ends") {
        ConnectionError::ApplicationClosed(ApplicationClose { error_code, .. }) => error_code,
        other => panic!("{other}"),
    }
}

#[test]
fn oversized_http3_headers_return_431() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let mut stream = client.connection.open_bi().await.unwrap();
        let mut frame = vec![1];
        varint::write(64 << 20, &mut frame);
        stream.0.write_all(&frame).await.unwrap();
        let answer = stream.1.read_to_end(1_000).await.unwrap();
        // HEADERS, whose first field is `:status`, written out.
        assert_eq!(answer[0], 1);
        assert!(answer.windows(3).any(|part| part == b"431"), "{answer:?}");
        assert_eq!(client.get().await, 200, "others are served");
    });
    assert!(origin.soon().is_ok());
}

#[test]
fn http3_initial_stream_window_is_four_mebibytes() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let (mut to, _from) = client.connection.open_bi().await.unwrap();
        // A single write takes as much as the stream's window allows.
        assert_eq!(to.write(&vec![0; 8 << 20]).await.unwrap(), 4 << 20);
    });
}

#[test]
fn http3_protocol_violation_closes_connection() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    run(async {
        let request = [&b"\x00\x01x"[..], b"\x04\x00", b"\x01\x02\x80\x00"];
        let expected =
            [codes::FRAME_UNEXPECTED, codes::FRAME_UNEXPECTED, codes::DECOMPRESSION_FAILED];
        for (bytes, expected) in request.into_iter().zip(expected) {
            let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
            let (mut to, _from) = client.connection.open_bi().await.unwrap();
            to.write_all(bytes).await.unwrap();
            assert_eq!(code(&client).await, expected, "{bytes:?}");
        }

        // A second control stream is invalid, and only servers may open push streams.
        for first in [0, 1] {
            let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
            let mut to = client.connection.open_uni().await.unwrap();
            to.write_all(&[first]).await.unwrap();
            assert_eq!(code(&client).await, codes::STREAM_CREATION_ERROR, "{first}");
        }
    });
}

#[test]
fn cancelling_http3_requests_keeps_connection_open() {
    let (origin, tls_files) = (Origin::start(silent), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    let in_flight = || proxy.metrics.in_flight.get();
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        for _ in 0..250 {
            let mut sender = client.sender.clone();
            let mut stream = sender.send_request(get("https://shop.example/")).await.unwrap();
            stream.finish().await.unwrap();
            eventually("it is under way", || in_flight() == 1);
            stream.stop_sending(h3::error::Code::H3_REQUEST_CANCELLED);
            drop(stream);
            eventually("it is given up", || in_flight() == 0);
        }
        assert_eq!(client.connection.close_reason(), None);
    });
}

#[test]
fn truncated_http3_upload_is_not_forwarded() {
    let (origin, tls_files) = (Origin::start(echo), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let request = Request::post("https://shop.example/").header("content-length", 9);
        let mut stream =
            client.sender.clone().send_request(request.body(()).unwrap()).await.unwrap();
        stream.send_data(Bytes::from_static(b"12345")).await.unwrap();
        stream.finish().await.unwrap();
        let answer = stream.recv_response().await.map(|response| response.status().as_u16());
        assert!(!matches!(answer, Ok(200)), "{answer:?}");
    });
    assert!(origin.is_left_alone());
}

#[test]
fn truncated_response_resets_only_its_http3_stream() {
    fn short(_: &str, stream: &mut std::net::TcpStream) -> bool {
        use std::io::Write;
        let chunked = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n";
        stream.write_all(chunked).unwrap();
        false
    }
    let (origin, tls_files) = (Origin::start(short), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 1);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        assert!(client.ask(get("https://shop.example/"), b"").await.is_err());
        assert!(client.connection.close_reason().is_none(), "only the stream");
    });
}

#[test]
fn stalled_http3_download_ends_without_closing_connection() {
    let (origin, tls_files) = (Origin::start(vast), TestCertificates::new());
    let bounds = Bounds { stalled: Duration::from_millis(300), ..Bounds::default() };
    let mut proxy = proxy_with_limits(&origin, &tls_files, 1, bounds);
    let mut rule = crate::tests::test_proxy::forward(&[origin.address]);
    rule.timeouts.idle = Duration::from_secs(2);
    proxy.put("one", rule);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let mut stream =
            client.sender.clone().send_request(get("https://shop.example/")).await.unwrap();
        stream.finish().await.unwrap();
        assert_eq!(stream.recv_response().await.unwrap().status(), 200);
        eventually("it ends", || proxy.metrics.in_flight.get() == 0);
        assert!(client.connection.close_reason().is_none(), "the connection stays");
    });
}

#[test]
fn http3_connection_times_out_only_when_idle() {
    fn slow(_: &str, stream: &mut std::net::TcpStream) -> bool {
        std::thread::sleep(Duration::from_millis(1_500));
        ok("", stream)
    }
    let (origin, tls_files) = (Origin::start(slow), TestCertificates::new());
    let bounds = Bounds { head: Duration::from_millis(300), ..Bounds::default() };
    let proxy = proxy_with_limits(&origin, &tls_files, 1, bounds);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        assert_eq!(client.get().await, 200, "though it takes longer than an idle connection may");
        let begun = Instant::now();
        assert_eq!(code(&client).await, codes::NO_ERROR);
        assert!(begun.elapsed() >= Duration::from_millis(300));
    });
    eventually("nothing is left", || proxy.metrics.connections.get() == 0);
}
