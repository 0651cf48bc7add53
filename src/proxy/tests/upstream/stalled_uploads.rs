//! Uploads to a target that does not read end when the node needs their memory.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::rule::Scheme;

use super::targets::Http2Origin;
use crate::exchange::shedding::Shedding;
use crate::tests::messages::tunnels::ASK;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, echo, eventually, forward_by, read_until, status,
};
use crate::transport::cuts::Cut;

fn start(scheme: Scheme, origin: SocketAddr) -> (TestProxy, Arc<Shedding>) {
    let shedding = Arc::<Shedding>::default();
    let setup = Setup { shedding: shedding.clone(), ..Setup::default() };
    (TestProxy::set_up(forward_by(scheme, &[origin]), setup), shedding)
}

fn upload(path: &str, length: usize) -> String {
    format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n")
}

/// Sends as much of a response as the path says, and never reads again.
fn hanging(head: &str, stream: &mut TcpStream) -> bool {
    let response = match head.split(' ').nth(1) {
        Some("/begun") => "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na",
        Some("/complete") => "HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\na",
        Some("/chat") => "HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
        _ => "",
    };
    stream.write_all(response.as_bytes()).unwrap();
    loop {
        std::thread::park();
    }
}

#[test]
fn stalled_upload_is_aborted_under_memory_pressure() {
    let http1 = Origin::start(hanging);
    let http2 = Http2Origin::start(async |_, request, respond| {
        let _open = (request, respond);
        std::future::pending().await
    });

    for (scheme, origin, head, expected) in [
        (Scheme::Http, http1.address, upload("/", 1 << 30), 503),
        (Scheme::H2c, http2.address, upload("/", 1 << 30), 503),
        (Scheme::Http, http1.address, upload("/begun", 1 << 30), 200),
        (Scheme::Http, http1.address, upload("/complete", 1 << 30), 200),
        (Scheme::Http, http1.address, ASK.to_owned(), 101),
    ] {
        let (proxy, shedding) = start(scheme, origin);
        let mut client = proxy.client();
        client.write_all(head.as_bytes()).unwrap();
        if expected != 503 {
            client.peek(&mut [0]).unwrap();
        }

        let mut sender = client.try_clone().unwrap();
        std::thread::spawn(move || while sender.write_all(&[0; 1 << 16]).is_ok() {});
        eventually(&head, || {
            shedding.stalls.end_longest(Duration::from_millis(200));
            proxy.metrics.cuts.count(Cut::Memory) == 1 && proxy.metrics.in_flight.get() == 0
        });

        assert_eq!(status(&read_until(&mut client, "\r\n").unwrap()), expected, "{head}");
        assert_eq!(shedding.stalls.count(), 0);
        let _ = client.shutdown(std::net::Shutdown::Both);
    }
}

#[test]
fn upload_waiting_for_client_is_not_considered_stalled() {
    let origin = Origin::start(echo);
    let (proxy, shedding) = start(Scheme::Http, origin.address);
    let mut client = proxy.client();
    client.write_all(upload("/", 200_000).as_bytes()).unwrap();
    client.write_all(&[0; 100_000]).unwrap();
    origin.next();
    eventually("nothing is stalled", || shedding.stalls.count() == 0);
    client.write_all(&[0; 100_000]).unwrap();
    assert_eq!(status(&read_until(&mut client, "\r\n").unwrap()), 200);
}
