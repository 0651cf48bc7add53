//! An upload over HTTP/2 or HTTP/3 that is answered early can be finished, within limits.

use std::future::poll_fn;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, SendStream};
use h3::error::{Code, StreamError};
use http::Request;
use tokio::time::timeout;
use tradewind_model::rule::{Action, Respond, Rule};

use super::http2::{ask, connect, get, whole};
use super::http3::{self, Client};
use super::tls::TestCertificates;
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, closed_port, forward, ok, with_runtime as run,
};

/// More than the window of a stream in either version.
const LARGE: usize = 3_000_000;

fn responding(status: u16) -> Rule {
    let respond = Respond { status, headers: Vec::new(), body: "here".to_string() };
    Rule { action: Action::Respond(respond), ..forward(&[]) }
}

/// Rules that read at most a part of a large upload, with the status of their response.
fn early_responses(refusing: &Origin) -> [(Rule, u16); 5] {
    let mut limited = forward(&[closed_port()]);
    limited.limits.max_request_body = Some(1);
    [
        (responding(200), 200),
        (responding(401), 401),
        (limited, 413),
        (forward(&[closed_port()]), 502),
        (forward(&[refusing.address]), 403),
    ]
}

/// A target that responds without reading the body, and closes the connection.
fn refuse(_: &str, stream: &mut TcpStream) -> bool {
    let _ = stream.write_all(b"HTTP/1.1 403 No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    false
}

fn post(scheme: &str, length: Option<usize>) -> Request<()> {
    let mut request = Request::post(format!("{scheme}://shop.example/")).body(()).unwrap();
    if let Some(length) = length {
        request.headers_mut().insert("content-length", length.into());
    }
    request
}

/// Sends so many bytes as the window allows; false if the stream is stopped before.
async fn send(stream: &mut SendStream<Bytes>, mut left: usize) -> bool {
    while left > 0 {
        stream.reserve_capacity(left.min(64 << 10));
        let Some(Ok(room)) = poll_fn(|cx| stream.poll_capacity(cx)).await else { return false };
        let room = room.min(left);
        left -= room;
        if stream.send_data(Bytes::from(vec![0; room]), left == 0).is_err() {
            return false;
        }
    }
    true
}

#[test]
fn http3_client_can_finish_upload_before_reading_early_response() {
    let (origin, tls_files) = (Origin::start(refuse), TestCertificates::new());
    for (rule, status) in early_responses(&origin) {
        let mut proxy = http3::proxy(&origin, &tls_files, 1);
        proxy.put("one", rule);
        run(async {
            let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
            let asked = client.ask(post("https", Some(LARGE)), &vec![0; LARGE]).await;
            assert_eq!(asked.expect("the stream is not stopped").0.status(), status);
        });
    }
}

#[test]
fn endless_http3_upload_is_stopped_after_early_response() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let bounds = Bounds { lingering: Duration::from_millis(10), ..Bounds::default() };
    let mut proxy = http3::proxy_with_limits(&origin, &tls_files, 1, bounds);
    proxy.put("one", responding(401));
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        let request = post("https", Some(1 << 30));
        let mut stream = client.sender.clone().send_request(request).await.unwrap();
        let response = timeout(TEST_TIMEOUT, stream.recv_response()).await.unwrap();
        assert_eq!(response.unwrap().status(), 401);

        let sending = async {
            loop {
                if let Err(error) = stream.send_data(Bytes::from(vec![0; 64 << 10])).await {
                    return error;
                }
            }
        };
        let error = timeout(TEST_TIMEOUT, sending).await.expect("the upload is stopped");
        let StreamError::RemoteTerminate { code, .. } = error else { panic!("{error}") };
        assert_eq!(code, Code::H3_NO_ERROR);

        let next = client.ask(post("https", Some(0)), &[]).await;
        assert!(next.is_ok(), "Chromium would repeat the upload if the connection were closed");
    });
}

#[test]
fn http2_client_can_finish_upload_after_early_response() {
    let origin = Origin::start(refuse);
    // More than a window, and little enough to be sent in time on a loaded machine.
    let length = 300_000;
    for (rule, status) in early_responses(&origin) {
        let proxy = TestProxy::start(rule);
        run(async {
            let sender = connect(&proxy, &h2::client::Builder::new()).await;
            let mut sender = sender.ready().await.unwrap();
            let (response, mut upload) = sender.send_request(post("http", None), false).unwrap();
            upload.send_data(Bytes::from_static(b"first"), false).unwrap();
            let response = timeout(TEST_TIMEOUT, response).await.unwrap().unwrap();
            assert_eq!(response.status(), status);
            whole(response.into_body()).await.unwrap();
            assert!(timeout(TEST_TIMEOUT, send(&mut upload, length)).await.unwrap(), "{status}");
        });
    }
}

#[test]
fn local_success_response_waits_for_http2_upload() {
    let proxy = TestProxy::start(responding(200));
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let mut sender = sender.ready().await.unwrap();
        let (mut response, mut upload) =
            sender.send_request(post("http", Some(LARGE)), false).unwrap();
        tokio::select! {
            biased;
            _ = &mut response => panic!("curl would stop reading, and never finish its upload"),
            is_sent = timeout(TEST_TIMEOUT, send(&mut upload, LARGE)) => assert!(is_sent.unwrap()),
        }
        assert_eq!(timeout(TEST_TIMEOUT, response).await.unwrap().unwrap().status(), 200);
    });
}

#[test]
fn endless_http2_upload_is_stopped_without_closing_connection() {
    let bounds = Bounds { lingering: Duration::from_millis(200), ..Bounds::default() };
    let proxy = TestProxy::within(responding(401), bounds);
    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        let mut sender = sender.ready().await.unwrap();
        let (response, mut upload) = sender.send_request(post("http", None), false).unwrap();
        assert!(
            !timeout(TEST_TIMEOUT, send(&mut upload, usize::MAX)).await.expect("it is stopped")
        );
        assert_eq!(poll_fn(|cx| upload.poll_reset(cx)).await.unwrap(), Reason::NO_ERROR);
        assert_eq!(response.await.unwrap().status(), 401);
        assert_eq!(ask(&sender, get("http://a/")).await.unwrap().status(), 401);
    });
}
