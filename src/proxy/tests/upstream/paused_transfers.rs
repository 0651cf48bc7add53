//! Downloads and uploads that are not being read, alongside other requests over the same HTTP/2
//! connection to a target or a relay.

use std::future::poll_fn;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Request, Response};

use super::targets::Http2Origin;
use crate::tests::downstream::http2::connect;
use crate::tests::relays::requests::{first, only_from_sin, relay};
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, echo, eventually, ok, read_until, status, vast, with_runtime,
};

const MIB: usize = 1 << 20;
static BLOCK: [u8; 16 << 10] = [b'x'; 16 << 10];

/// Sends as much as the peer allows, for ever, and adds the bytes to `sent`.
async fn send_endlessly(mut body: SendStream<Bytes>, sent: Arc<AtomicUsize>) {
    loop {
        body.reserve_capacity(BLOCK.len());
        while body.capacity() == 0 {
            let Some(Ok(_)) = poll_fn(|cx| body.poll_capacity(cx)).await else { return };
        }
        let bytes = body.capacity().min(BLOCK.len());
        if body.send_data(Bytes::from_static(&BLOCK[..bytes]), false).is_err() {
            return;
        }
        sent.fetch_add(bytes, Relaxed);
    }
}

/// Begins so many downloads and reads nothing of their bodies. The client speaks HTTP/2, so that no
/// socket buffer takes them.
async fn pause_downloads(proxy: &TestProxy, count: usize) -> Vec<(SendRequest<Bytes>, RecvStream)> {
    let mut paused = Vec::new();
    for _ in 0..count {
        let mut sender = connect(proxy, &Builder::new()).await.ready().await.unwrap();
        let request = Request::get("http://a/endless").body(()).unwrap();
        let (response, _) = sender.send_request(request, true).unwrap();
        let response = tokio::time::timeout(TEST_TIMEOUT, response).await.unwrap().unwrap();
        assert_eq!(response.status(), 200);
        paused.push((sender, response.into_body()));
    }
    paused
}

fn begin_download(proxy: &TestProxy) -> TcpStream {
    let mut client = proxy.client();
    client.write_all(b"GET /endless HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 200);
    client
}

fn read_mib(client: &mut TcpStream, mib: u64) {
    let read = io::copy(&mut client.take(mib << 20), &mut io::sink());
    assert_eq!(read.expect("the download continues"), mib << 20);
}

/// The relay and the node with the clients, for a target that only the relay reaches.
fn relayed(origin: &Origin) -> (TestProxy, TestProxy) {
    let relay = relay(only_from_sin(&[origin.address]), &Arc::default());
    let proxy = first(only_from_sin(&[origin.address]), &[relay.handle.addresses()[0]]);
    (relay, proxy)
}

#[test]
fn paused_http2_downloads_use_bounded_memory_without_blocking_others() {
    const PAUSED: usize = 90;
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = sent.clone();
    let origin = Http2Origin::start(move |connection, _, mut respond| {
        assert_eq!(connection, 0, "all requests share one connection");
        send_endlessly(respond.send_response(Response::new(()), false).unwrap(), counter.clone())
    });
    let proxy = origin.proxy();
    with_runtime(async {
        let _paused = pause_downloads(&proxy, PAUSED).await;
        eventually("the windows are full", || sent.load(Relaxed) >= PAUSED * MIB / 4);
        // More than the stream window with which h2 is configured.
        read_mib(&mut begin_download(&proxy), 80);
        // The base window and what a client's window takes, the budget, and the running download.
        let bound = PAUSED * MIB / 2 + 64 * MIB + (80 + 20) * MIB;
        assert!(sent.load(Relaxed) < bound, "{} MiB", sent.load(Relaxed) / MIB);
    });
}

#[test]
#[ignore = "slow"]
fn paused_downloads_over_relay_do_not_block_other_requests() {
    let origin = Origin::start(|head, stream| {
        if head.starts_with("GET /endless") { vast(head, stream) } else { ok(head, stream) }
    });
    let (relay, proxy) = relayed(&origin);
    let mut running = begin_download(&proxy);
    with_runtime(async {
        let _paused = pause_downloads(&proxy, 199).await;
        let connections = || relay.metrics.connections.get();
        eventually("two connections are full, and a third is open", || connections() == 3);
        assert!(proxy.get().ends_with("ok"));
        read_mib(&mut running, 32);
        assert_eq!(connections(), 3);
    });
}

#[test]
#[ignore = "slow"]
fn stalled_uploads_over_relay_do_not_block_other_uploads() {
    const STALLED: usize = 40;
    let origin = Origin::start(|head, stream| {
        while head.starts_with("POST /stalled") {
            std::thread::park();
        }
        echo(head, stream)
    });

    let (relay, proxy) = relayed(&origin);
    let upload = |bytes: usize| {
        let mut client = proxy.client();
        client.set_write_timeout(Some(TEST_TIMEOUT)).unwrap();
        write!(client, "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {bytes}\r\n\r\n").unwrap();
        client.write_all(&vec![b'x'; bytes]).expect("the upload continues");
        assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 200);
        read_mib(&mut client, (bytes / MIB) as u64);
    };

    // A fast upload must not leave large windows to the streams after it.
    upload(32 * MIB);
    with_runtime(async {
        let sent = Arc::new(AtomicUsize::new(0));
        for _ in 0..STALLED {
            let mut sender = connect(&proxy, &Builder::new()).await.ready().await.unwrap();
            let request = Request::post("http://a/stalled").body(()).unwrap();
            let (response, body) = sender.send_request(request, false).unwrap();
            tokio::spawn(response);
            tokio::spawn(send_endlessly(body, sent.clone()));
        }

        eventually("the uploads fill the buffers", || sent.load(Relaxed) >= STALLED * MIB / 2);
        upload(32 * MIB);
        assert_eq!(relay.metrics.connections.get(), 1, "all share one connection");
    });
}

#[test]
fn relay_handshake_continues_after_request_times_out() {
    let origin = Origin::start(ok);
    let mut rule = only_from_sin(&[origin.address]);
    rule.timeouts.connect = Duration::from_millis(100);
    let relay = relay(rule.clone(), &Arc::default());
    let slow_link = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = first(rule, &[slow_link.local_addr().unwrap()]);
    assert_ne!(status(&proxy.get()), 200, "nothing has reached the relay yet");

    let (mut near, _) = slow_link.accept().unwrap();
    near.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let mut far = relay.client();
    let mut hello = [0; 4_096];
    let length = near.read(&mut hello).unwrap();
    far.write_all(&hello[..length]).unwrap();
    let mut back = near.try_clone().unwrap();
    std::thread::spawn(move || io::copy(&mut far, &mut back));
    assert!(near.read(&mut hello).unwrap() > 0, "the node finishes the handshake");
}
