//! Hot restarts in both directions. The test sends and expects the bytes of the previous release.

use std::io::{IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

use super::stored::PREVIOUS_RULE_FORMAT;
use crate::harness::{DEADLINE, RulesNode, eventually, free_ports};

const GREETING: &str = "tradewind hand-over 1\n";
const GREETING_HTTP3: &str = "tradewind hand-over 2\n";
const SERVING: &str = "serving\n";
const LEAVING: &str = "leaving\n";
/// The length of the state that follows the marker of the HTTP/3 bridge, in bytes.
const BRIDGE_STATE_BYTES: usize = 33;

/// A protected rule, so that the node checks the rule format of its successor.
const RULE: &str = "{ id: shop, data: { respond: { body: shop }, \
                    filters: [{ access: { allow: [{ clientAddress: [127.0.0.0/8] }] } }] } }";

/// Starts a node. `greeting` selects whether it serves HTTP/3.
fn start_node(socket: &Path, greeting: &str) -> RulesNode {
    let tls = free_ports(1)[0].to_string();
    let certificate = socket.with_file_name("site.pem");
    let made = rcgen::generate_simple_self_signed(["shop.test".to_owned()]).unwrap();
    std::fs::write(&certificate, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();

    let mut flags = vec!["--traffic-threads", "1", "--hot-restart", socket.to_str().unwrap()];
    if greeting == GREETING_HTTP3 {
        flags.extend(["--listen-tls", &tls, "--http3"]);
        flags.extend(["--certificate", certificate.to_str().unwrap()]);
    }
    RulesNode::start("fra1", RULE, &flags)
}

/// Lets a node take over from the test.
fn assert_node_greets_with(greeting: &str) {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    listener.set_nonblocking(true).unwrap();

    let _node = start_node(&socket, greeting);
    let (mut stream, _) = eventually(DEADLINE, "the node connects", || listener.accept().ok());
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(DEADLINE)).unwrap();

    let (first, rule_format) = receive_first_byte(&stream);
    assert_eq!(first, greeting.as_bytes()[0]);
    expect(&mut stream, &greeting[1..]);
    assert!(rule_format >= PREVIOUS_RULE_FORMAT, "{rule_format}");

    // The test has no sockets, so it sends only the last marker.
    stream.write_all(b".").unwrap();
    expect(&mut stream, SERVING);
    stream.write_all(LEAVING.as_bytes()).unwrap();
}

/// Receives the first byte of a greeting, and the rule format on the side channel that it carries.
fn receive_first_byte(stream: &UnixStream) -> (u8, u32) {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut first = [0];
    recvmsg(stream, &mut [IoSliceMut::new(&mut first)], &mut control, RecvFlags::empty()).unwrap();

    let Some(RecvAncillaryMessage::ScmRights(mut handles)) = control.drain().next() else {
        panic!("the greeting has no side channel")
    };
    let mut side_channel = UnixStream::from(handles.next().unwrap());
    side_channel.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut rule_format = [0; 4];
    side_channel.read_exact(&mut rule_format).unwrap();

    (first[0], u32::from_be_bytes(rule_format))
}

/// Connects to a node as its successor, and sends the greeting.
fn greet(socket: &Path, greeting: &str) -> UnixStream {
    let mut stream = eventually(DEADLINE, "the node listens", || UnixStream::connect(socket).ok());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();

    let (mut side_channel, other_end) = UnixStream::pair().unwrap();
    side_channel.write_all(&PREVIOUS_RULE_FORMAT.to_be_bytes()).unwrap();
    let handles = [other_end.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    assert!(control.push(SendAncillaryMessage::ScmRights(&handles)));

    let (first, rest) = greeting.as_bytes().split_at(1);
    sendmsg(&stream, &[IoSlice::new(first)], &mut control, SendFlags::empty()).unwrap();
    stream.write_all(rest).unwrap();
    stream
}

fn assert_node_leaves(mut node: RulesNode, mut stream: UnixStream) {
    stream.write_all(SERVING.as_bytes()).unwrap();
    expect(&mut stream, LEAVING);
    assert_eq!(node.process.ended(DEADLINE), Some(0));
}

/// Reads these bytes, and discards any sockets that they carry.
fn expect(stream: &mut UnixStream, expected: &str) {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).unwrap();
    assert_eq!(String::from_utf8_lossy(&received), expected);
}

#[test]
fn new_process_sends_plain_greeting() {
    assert_node_greets_with(GREETING);
}

#[test]
fn new_process_with_http3_sends_second_greeting() {
    assert_node_greets_with(GREETING_HTTP3);
}

#[test]
fn old_process_sends_listeners_after_plain_greeting() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let node = start_node(&socket, GREETING);

    let mut stream = greet(&socket, GREETING);

    expect(&mut stream, "+.");
    assert_node_leaves(node, stream);
}

#[test]
fn old_process_sends_http3_sockets_after_second_greeting() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let node = start_node(&socket, GREETING_HTTP3);

    let mut stream = greet(&socket, GREETING_HTTP3);

    // The markers of the listeners, the UDP sockets and the bridge.
    expect(&mut stream, "+ur");
    stream.read_exact(&mut [0; BRIDGE_STATE_BYTES]).unwrap();
    expect(&mut stream, ".");
    assert_node_leaves(node, stream);
}
