//! Connections of HTTP/3 outlive an address, a lossy network, a drain and a process.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use h3::error::{Code, StreamError};
use http::Request;
use tokio_util::sync::CancellationToken;
use tradewind_platform::net::sockets::InheritedSockets;

use super::http3::{Client, get, noise, proxy};
use super::tls::TestCertificates;
use crate::tests::test_proxy::{
    Http3Setup, Origin, Setup, TEST_TIMEOUT, TestProxy, echo, eventually, forward, ok,
    with_runtime as run,
};

fn any() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn http3_connection_survives_client_address_change() {
    let (origin, tls_files) = (Origin::start(ok), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 4);
    run(async {
        let client = Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        for _ in 0..25 {
            client.endpoint.rebind(UdpSocket::bind(any()).unwrap()).unwrap();
            assert_eq!(client.get().await, 200);
        }
        assert!(client.connection.close_reason().is_none());
    });
    let passed_on = proxy.handle.http3().unwrap().steering.passed_on.load(Relaxed);
    assert!(passed_on > 0, "25 ports reach more than one of 4 threads");
}

/// A network that loses one datagram in `loses`; returns its address for the client.
async fn lossy(to: SocketAddr, loses: u32) -> io::Result<SocketAddr> {
    let [near, far] =
        [tokio::net::UdpSocket::bind(any()).await?, tokio::net::UdpSocket::bind(any()).await?];
    far.connect(to).await?;
    let address = near.local_addr()?;
    tokio::spawn(async move {
        let (mut up, mut down) = (vec![0; 65_536], vec![0; 65_536]);
        let (mut client, mut chance) = (None, 1_u32);
        loop {
            chance = chance.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let is_lost = (chance >> 16) % loses == 0;
            tokio::select! {
                Ok((length, from)) = near.recv_from(&mut up) => {
                    client = Some(from);
                    if !is_lost {
                        let _ = far.send(&up[..length]).await;
                    }
                }
                Ok(length) = far.recv(&mut down) => if let Some(client) = client && !is_lost {
                    let _ = near.send_to(&down[..length], client).await;
                },
            }
        }
    });
    Ok(address)
}

#[test]
fn http3_bodies_arrive_intact_despite_packet_loss() {
    let (origin, tls_files) = (Origin::start(echo), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 2);
    run(async {
        let network = lossy(proxy.handle.addresses()[0], 30).await.unwrap();
        let client = Client::connect(&tls_files, network).await;
        for length in [10, 100_000, 1_000_000] {
            let body = noise(length);
            let request = Request::post("https://shop.example/").header("content-length", length);
            let (_, echoed, _) = client.ask(request.body(()).unwrap(), &body).await.unwrap();
            assert!(echoed == body, "{length}: {}", echoed.len());
        }
        assert!(client.connection.stats().path.lost_packets > 0, "the network loses some");
    });
}

#[test]
fn drain_completes_running_http3_requests() {
    fn slow(_: &str, stream: &mut std::net::TcpStream) -> bool {
        std::thread::sleep(Duration::from_millis(1_500));
        ok("", stream)
    }

    let (origin, tls_files) = (Origin::start(slow), TestCertificates::new());
    let proxy = proxy(&origin, &tls_files, 2);

    run(async {
        let (busy, idle) = (
            Client::connect(&tls_files, proxy.handle.addresses()[0]).await,
            Client::connect(&tls_files, proxy.handle.addresses()[0]).await,
        );
        let asked = tokio::spawn(async move { busy.get().await });
        origin.next();

        let begun = std::time::Instant::now();
        proxy.drain(TEST_TIMEOUT).await;
        assert_eq!(asked.await.unwrap(), 200);
        assert!(begun.elapsed() < TEST_TIMEOUT / 2, "it does not wait for an idle connection");
        assert!(idle.connection.close_reason().is_some());
    });
}

/// A proxy that takes over from another one in this process, as `node/lifecycle/hot_restart.rs` does it.
fn successor(old: &TestProxy, origin: &Origin, tls_files: &TestCertificates) -> TestProxy {
    let sockets = old.handle.sockets().iter().map(|socket| socket.try_clone().unwrap());
    let mut inherited = InheritedSockets::new(sockets.collect());
    inherited.datagrams = old.handle.http3().unwrap().pass_on().unwrap();
    let before = Some((old.handle.addresses()[0], inherited));
    let certificates = Some(tls_files.certificates.clone());
    let http3 = Some(Http3Setup { threads: 3, before });
    TestProxy::set_up(forward(&[origin.address]), Setup { certificates, http3, ..Setup::default() })
}

#[test]
#[ignore = "slow"]
fn hot_restart_under_load_drops_no_http3_requests() {
    fn slow(_: &str, stream: &mut std::net::TcpStream) -> bool {
        std::thread::sleep(Duration::from_millis(20));
        ok("", stream)
    }

    let (origin, tls_files) = (Origin::start(slow), Arc::new(TestCertificates::new()));
    let mut running = proxy(&origin, &tls_files, 2);
    let address = running.handle.addresses()[0];

    run(async {
        let done = CancellationToken::new();
        let clients = (0..8).map(|_| {
            let (done, tls_files) = (done.clone(), tls_files.clone());
            tokio::spawn(async move {
                let (mut answered, mut connections) = (0, 0);
                while !done.is_cancelled() {
                    let client = Client::connect(&tls_files, address).await;
                    connections += 1;
                    // Send requests until the proxy announces its shutdown, then reconnect.
                    while !done.is_cancelled() {
                        match client.ask(get("https://shop.example/"), b"").await {
                            Ok((response, ..)) => assert_eq!(response.status(), 200),
                            Err(error) if is_refusal(&error) => break,
                            Err(error) => panic!("a request was ended: {error}"),
                        }
                        answered += 1;
                    }
                }
                (answered, connections)
            })
        });
        let clients: Vec<_> = clients.collect();

        for _ in 0..3 {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let next = successor(&running, &origin, &tls_files);
            std::mem::replace(&mut running, next).drain(TEST_TIMEOUT).await;
        }

        done.cancel();
        for client in clients {
            let (answered, connections) = client.await.unwrap();
            assert!(answered > 3 && connections > 3, "{answered} over {connections}");
        }
    });
    eventually("nothing is left", || running.metrics.in_flight.get() == 0);
}

/// Whether a request was not processed, and can be sent again.
fn is_refusal(error: &StreamError) -> bool {
    match error {
        StreamError::RemoteTerminate { code, .. } => *code == Code::H3_REQUEST_REJECTED,
        // The client was told in time.
        _ => error.to_string() == "Remote is closing the connection",
    }
}
