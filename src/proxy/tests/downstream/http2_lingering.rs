//! The last response on an HTTP/2 connection reaches a client that sends frames while it reads.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::draining::long_hot_restart_grace;
use crate::exchange::bounds::Bounds;
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, block_on, eventually, forward, ok,
};
use crate::tests::upstream::refused_streams::{PING, frame};
use crate::transport::http2_frames::{
    ACK, DATA, END_HEADERS, END_STREAM, FRAME_HEAD_BYTES, GOAWAY, HEADERS, SETTINGS, WINDOW_UPDATE,
};

/// Far more than the client's receive buffer holds, so that the end waits in the node's socket.
const LENGTH: usize = 1 << 20;

fn large(_: &str, stream: &mut TcpStream) -> bool {
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &vec![b'x'; LENGTH]].concat()).is_ok()
}

/// A client with one request. Unlike h2, it does not close its connection by itself.
struct Client {
    stream: TcpStream,
    body_bytes: usize,
}

impl Client {
    fn get(proxy: &TestProxy) -> Client {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_recv_buffer_size(8 << 10).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket.connect(&proxy.handle.addresses()[0].into()).unwrap();
        let mut client = Client { stream: socket.into(), body_bytes: 0 };
        client.stream.set_nodelay(true).unwrap();
        client.stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        client.send(SETTINGS, 0, 0, &[]);
        // GET http://a/ (RFC 7541, appendix A).
        client.send(HEADERS, END_HEADERS | END_STREAM, 1, &[0x82, 0x86, 0x84, 0x01, 1, b'a']);
        client.read_until(HEADERS);
        client
    }

    fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let sent = self.stream.write_all(&frame(kind, flags, stream, payload));
        sent.expect("the connection is not reset");
    }

    /// Reads a frame and returns its type, or `None` at the end. Answers pings.
    fn read(&mut self) -> Option<u8> {
        let mut head = [0; FRAME_HEAD_BYTES];
        if self.stream.peek(&mut head).expect("a frame or the end arrives") == 0 {
            return None;
        }
        self.stream.read_exact(&mut head).unwrap();
        let [a, b, c, kind, ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.stream.read_exact(&mut payload).expect("the frame is complete");
        match kind {
            DATA => self.body_bytes += payload.len(),
            PING => self.send(PING, ACK, 0, &payload),
            _ => {}
        }
        Some(kind)
    }

    fn read_until(&mut self, kind: u8) {
        while self.read().expect("the connection is open") != kind {}
    }

    /// Allows the whole response, and reads to the end with a WINDOW_UPDATE after each frame.
    fn read_rest(&mut self) {
        for stream in [0, 1] {
            self.send(WINDOW_UPDATE, 0, stream, &(LENGTH as u32).to_be_bytes());
        }
        while self.read().is_some() {
            self.send(WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes());
        }
    }
}

#[test]
fn http2_download_completes_during_drain() {
    let origin = Origin::start(large);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let metrics = proxy.metrics.clone();
    let mut client = Client::get(&proxy);
    let draining = std::thread::spawn(move || block_on(proxy.drain(TEST_TIMEOUT * 3)));
    // The second one follows the response to the node's ping (RFC 9113, section 6.8).
    client.read_until(GOAWAY);
    client.read_until(GOAWAY);
    client.read_rest();
    assert_eq!(client.body_bytes, LENGTH);
    assert_eq!(metrics.connections.get(), 1, "the node waits for the client");
    drop(client);
    eventually("the drain ends once the client has closed", || draining.is_finished());
}

#[test]
fn hot_restart_sends_goaway_without_waiting_for_grace_period() {
    let origin = Origin::start(large);
    let proxy = TestProxy::within(forward(&[origin.address]), long_hot_restart_grace());
    let mut client = Client::get(&proxy);
    proxy.hot_restart();
    client.read_until(GOAWAY);
    client.read_rest();
    assert_eq!(client.body_bytes, LENGTH);
}

#[test]
fn download_completes_after_client_sends_goaway() {
    let origin = Origin::start(large);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = Client::get(&proxy);
    client.send(GOAWAY, 0, 0, &[0; 8]);
    client.read_rest();
    assert_eq!(client.body_bytes, LENGTH);
}

#[test]
fn http2_client_that_never_closes_is_disconnected() {
    let origin = Origin::start(ok);
    let bounds = Bounds { lingering: Duration::from_millis(100), ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let mut client = Client::get(&proxy);
    client.send(GOAWAY, 0, 0, &[0; 8]);
    eventually("the node closes", || proxy.metrics.connections.get() == 0);
}

#[test]
fn http2_protocol_error_closes_connection_without_lingering() {
    let origin = Origin::start(ok);
    let bounds = Bounds { lingering: TEST_TIMEOUT * 3, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let mut client = Client::get(&proxy);
    client.send(DATA, 0, 0, b"without a stream");
    eventually("the node closes", || proxy.metrics.connections.get() == 0);
}
