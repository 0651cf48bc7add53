//! Bodies that are received ahead, so that slow clients occupy no target.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::exchange::shedding::Shedding;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, eventually, field, forward, ok, read_until, status,
};
use crate::transport::buffers::Buffers;
use crate::transport::cuts::Cut;

#[test]
fn slow_request_body_is_buffered_before_forwarding() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));

    let mut slow = proxy.client();
    slow.write_all(b"POST /slow HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\nha").unwrap();
    assert_eq!(status(&proxy.get()), 200);
    assert!(origin.next().1.starts_with("GET"), "only the other request has arrived");
    assert!(origin.is_left_alone());

    slow.write_all(b"lf").unwrap();
    assert_eq!(status(&read_until(&mut slow, "\r\n\r\n").unwrap()), 200);
    assert!(origin.next().1.starts_with("POST /slow"));
}

#[test]
fn buffered_chunked_request_gets_content_length() {
    fn measured(head: &str, stream: &mut TcpStream) -> bool {
        let length = field(head, "content-length").map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        stream.read_exact(&mut body).unwrap();
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n");
        stream.write_all(&[head.as_bytes(), &body].concat()).is_ok()
    }

    let origin = Origin::start(measured);
    let mut rule = forward(&[origin.address]);
    // More than the memory for all buffers.
    rule.buffering.request = Some(1 << 30);
    let proxy = TestProxy::start(rule);

    let chunked =
        "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n";
    let answer = proxy.raw(&format!("{chunked}\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"));

    assert!(answer.ends_with("\r\n\r\nabcde"), "{answer}");
}

#[test]
fn body_in_many_small_chunks_is_buffered_completely() {
    let origin = Origin::start(ok);
    let mut rule = forward(&[origin.address]);
    rule.buffering.request = Some(1 << 20);
    let proxy = TestProxy::start(rule);

    let (mut client, chunks) = (proxy.client(), "1\r\nx\r\n".repeat(3_000));
    let head = "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
    write!(client, "{head}{chunks}0\r\n\r\n").unwrap();

    assert_eq!(field(&origin.next().1, "content-length"), Some("3000"));
}

#[test]
fn response_buffering_releases_target_before_client_finishes() {
    const LENGTH: usize = 8 << 20;
    fn large(_: &str, stream: &mut TcpStream) -> bool {
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n\r\n");
        stream.write_all(head.as_bytes()).is_ok() && stream.write_all(&vec![b'x'; LENGTH]).is_ok()
    }

    let origin = Origin::start(large);
    let mut rule = forward(&[origin.address]);
    rule.buffering.response = Some(16 << 20);
    let proxy = TestProxy::start(rule);

    let mut slow = proxy.client();
    slow.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert_eq!(status(&read_until(&mut slow, "\r\n\r\n").unwrap()), 200);
    let routes = proxy.state.published().load_full();
    let open = || routes.routes().next().unwrap().payload.upstreams[0].known.cell.open();
    eventually("the target has sent everything", || open() == 0);

    let mut body = vec![0; LENGTH];
    slow.read_exact(&mut body).unwrap();
    assert!(body.iter().all(|byte| *byte == b'x'));
}

#[test]
fn buffered_piece_does_not_keep_its_read_buffer() {
    let read_buffer = bytes::Bytes::from(vec![b'x'; 8 << 10]);
    let mut piece = read_buffer.slice(..3);

    let charged = crate::transport::bodies::replay::detach(&mut piece);

    assert!(read_buffer.is_unique());
    assert_eq!(piece, "xxx");
    assert!((piece.len() + size_of_val(&piece)..1 << 10).contains(&charged), "{charged}");
}

#[test]
fn request_body_is_streamed_when_buffer_memory_runs_out() {
    let origin = Origin::start(ok);
    let mut rule = forward(&[origin.address]);
    rule.buffering.request = Some(1 << 20);
    let shedding = Shedding::beyond(10, Buffers::of(1_000)).into();
    let proxy = TestProxy::set_up(rule, Setup { shedding, ..Setup::default() });

    let (mut client, chunk) = (proxy.client(), "x".repeat(0x800));
    write!(
        client,
        "POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n800\r\n{chunk}"
    )
    .unwrap();

    assert_eq!(field(&origin.next().1, "transfer-encoding"), Some("chunked"));
    assert_eq!(proxy.metrics.cuts.count(Cut::Buffering), 1);
}
