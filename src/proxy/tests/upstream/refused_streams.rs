//! HTTP/2 targets that close a connection or refuse a stream: requests that they did not process are
//! sent again, and nothing counts against the target.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use bytes::Bytes;
use h2::Reason;
use http::Request;
use tradewind_model::rule::{Balance, Rule, Scheme};

use super::targets::call;
use crate::exchange::shedding::Shedding;
use crate::tests::downstream::http2::connect;
use crate::tests::test_proxy::{
    Setup, TEST_TIMEOUT, TestProxy, eventually, field, forward_by, read_all, status,
    with_runtime as run,
};
use crate::transport::buffers::Buffers;

/// What a target does with a request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reaction {
    /// Says `ok`.
    Reply,
    /// Closes the connection gracefully: the request was above the last stream (RFC 9113, section
    /// 6.8).
    Leave,
    /// Resets the stream with REFUSED_STREAM.
    Refuse,
    /// Closes the connection with a GOAWAY whose last stream is this request's.
    Abandon,
}

/// A target that speaks HTTP/2 frame by frame, and tells what it got: the number of the connection,
/// and the bodies of the requests that it answered.
struct Target {
    address: SocketAddr,
    got: Receiver<(usize, Reaction, Vec<u8>)>,
}

impl Target {
    /// `react` is called with the number of the connection and of the request on it, when `whole`
    /// says once the request is there, otherwise with its head.
    fn start(whole: bool, react: fn(usize, u32) -> Reaction) -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (told, got) = channel();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().flatten().enumerate() {
                let told = told.clone();
                std::thread::spawn(move || {
                    let tell = |reaction, body| drop(told.send((number, reaction, body)));
                    serve(stream, whole, |request| react(number, request), tell)
                });
            }
        });
        Target { address, got }
    }

    fn rule(&self) -> Rule {
        let mut rule = forward_by(Scheme::H2c, &[self.address]);
        // Nothing here is a repeat that the rule has to grant.
        rule.retry.attempts = 1;
        rule
    }

    fn next(&self) -> (usize, Reaction, Vec<u8>) {
        self.got.recv_timeout(TEST_TIMEOUT).expect("a request reaches the target")
    }
}

/// Returns none at the end of the connection.
fn serve(
    mut stream: TcpStream,
    whole: bool,
    react: impl Fn(u32) -> Reaction,
    tell: impl Fn(Reaction, Vec<u8>),
) -> Option<()> {
    stream.read_exact(&mut [0; 24]).ok()?;
    // SETTINGS_INITIAL_WINDOW_SIZE, and the window of the connection: all bodies fit.
    stream.write_all(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0x10, 0, 0])).ok()?;
    stream.write_all(&frame(WINDOW, 0, 0, &(1u32 << 20).to_be_bytes())).ok()?;
    let (mut requests, mut body, mut reaction) = (0, Vec::new(), None);
    loop {
        let RequestFrame { kind, ends, stream: id, data } = next_request_frame(&mut stream)?;
        if kind == DATA {
            body.extend_from_slice(&data);
        } else {
            requests += 1;
            (body, reaction) = (Vec::new(), None);
        }
        if reaction.is_none() && (ends || !whole) {
            reaction = Some(react(requests));
            // Record the request first, because the test continues as soon as the proxy sees the reaction.
            if reaction != Some(Reaction::Reply) {
                tell(reaction?, body.clone());
            }
            match reaction {
                Some(Reaction::Refuse) => {
                    stream.write_all(&frame(RESET, 0, id, &[0, 0, 0, 7])).ok()?;
                }
                Some(Reaction::Leave) => {
                    let last = id.saturating_sub(2).to_be_bytes();
                    let left = [last, [0; 4]].concat();
                    stream.write_all(&frame(GOAWAY, 0, 0, &left)).ok()?;
                }
                Some(Reaction::Abandon) => {
                    stream
                        .write_all(&frame(GOAWAY, 0, 0, &[id.to_be_bytes(), [0; 4]].concat()))
                        .ok()?;
                }
                _ => {}
            }
            if reaction == Some(Reaction::Abandon) {
                return None;
            }
        }
        if ends && reaction == Some(Reaction::Reply) {
            tell(Reaction::Reply, body.clone());
            answer(&mut stream, id)?;
        }
    }
}

/// A frame of a request: its head, or a piece of its body.
pub(crate) struct RequestFrame {
    pub(crate) kind: u8,
    /// Whether it is the last of its request.
    pub(crate) ends: bool,
    pub(crate) stream: u32,
    pub(crate) data: Vec<u8>,
}

/// The next frame of any request; what the connection itself asks is answered meanwhile.
pub(crate) fn next_request_frame(connection: &mut TcpStream) -> Option<RequestFrame> {
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).ok()?;
        let [a, b, c, kind, flags, stream @ ..] = head;
        let mut data = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        connection.read_exact(&mut data).ok()?;
        let ends = flags & 1 != 0;
        match kind {
            SETTINGS if !ends => connection.write_all(&frame(SETTINGS, 1, 0, &[])).ok()?,
            PING if !ends => connection.write_all(&frame(PING, 1, 0, &data)).ok()?,
            HEADERS | DATA => {
                return Some(RequestFrame { kind, ends, stream: u32::from_be_bytes(stream), data });
            }
            _ => {}
        }
    }
}

/// Says `ok`.
pub(crate) fn answer(connection: &mut TcpStream, stream: u32) -> Option<()> {
    // :status 200 (RFC 7541, appendix A).
    connection.write_all(&frame(HEADERS, 4, stream, &[0x88])).ok()?;
    connection.write_all(&frame(DATA, 1, stream, b"ok")).ok()
}

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, data: &[u8]) -> Vec<u8> {
    let [_, a, b, c] = u32::try_from(data.len()).unwrap().to_be_bytes();
    [&[a, b, c, kind, flags][..], &stream.to_be_bytes(), data].concat()
}

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
const RESET: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW: u8 = 8;

fn post(proxy: &TestProxy, body: &str) -> String {
    let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: ";
    proxy.raw(&format!("{head}{}\r\n\r\n{body}", body.len()))
}

/// Nothing that happened is held against a target.
pub(super) fn assert_blameless(proxy: &TestProxy) {
    let shown = proxy.shown();
    let blames = |line: &str| line.contains("outcome=\"failure\"") || line.contains("_error\"");
    assert!(shown.lines().all(|line| !blames(line) || line.ends_with(" 0")), "{shown}");
    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert!(rows.iter().all(|row| row.err == 0.0), "{rows:?}");
}

#[test]
fn unprocessed_request_is_resent_after_goaway() {
    // Each connection serves one request, and is left with the second.
    let target = Target::start(
        true,
        |_, request| {
            if request == 1 { Reaction::Reply } else { Reaction::Leave }
        },
    );
    let proxy = TestProxy::start(target.rule());

    for number in 0..8 {
        let answer = post(&proxy, &format!("order {number}"));
        assert_eq!(status(&answer), 200, "{answer}");
    }

    let mut left = 0;
    for number in 0..8 {
        let (mut reaction, mut body) = (Reaction::Leave, Vec::new());
        while reaction != Reaction::Reply {
            (_, reaction, body) = target.next();
            left += usize::from(reaction == Reaction::Leave);
        }
        assert_eq!(body, format!("order {number}").as_bytes());
    }

    assert!(left > 3, "the fault happened {left} times");
    assert_blameless(&proxy);
    assert!(proxy.state.retry_budgets(100, proxy.clock.now()).is_empty(), "nothing was spent");
}

#[test]
fn refused_stream_is_replayed_while_client_still_uploads() {
    let target = Target::start(
        false,
        |_, request| {
            if request < 3 { Reaction::Refuse } else { Reaction::Reply }
        },
    );
    let proxy = TestProxy::start(target.rule());
    let mut client = proxy.client();
    let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n";
    client.write_all(format!("{head}\r\n4\r\nhalf\r\n").as_bytes()).unwrap();
    for _ in 0..2 {
        assert_eq!(target.next().1, Reaction::Refuse);
    }
    client.write_all(b"5\r\n more\r\n0\r\n\r\n").unwrap();
    let answer = read_all(&mut client);
    assert_eq!(status(&answer), 200, "{answer}");
    assert_eq!(target.next(), (0, Reaction::Reply, b"half more".to_vec()));
    assert_blameless(&proxy);
}

#[test]
fn unreplayable_request_is_left_for_client_to_retry() {
    let target = Target::start(true, |_, _| Reaction::Leave);
    let shedding = Shedding::beyond(10, Buffers::of(0)).into();
    let proxy = TestProxy::set_up(target.rule(), Setup { shedding, ..Setup::default() });

    let kept = 64 << 10;
    let answer = post(&proxy, &"x".repeat(kept + 1));
    assert_eq!(status(&answer), 503, "{answer}");
    assert!(field(&answer, "retry-after").is_some(), "{answer}");

    run(async {
        let sender = connect(&proxy, &h2::client::Builder::new()).await;
        // A gRPC status would mean the same, but clients retry refused streams automatically.
        for request in [Request::post("http://a/").body(()).unwrap(), call("/s/M")] {
            let mut sender = sender.clone().ready().await.unwrap();
            let (answer, mut sending) = sender.send_request(request, false).unwrap();
            sending.send_data(Bytes::from(vec![b'x'; kept + 1]), true).unwrap();
            let refused = tokio::time::timeout(TEST_TIMEOUT, answer).await.unwrap().unwrap_err();
            assert_eq!(refused.reason(), Some(Reason::REFUSED_STREAM), "RFC 9113 8.7");
        }
    });

    assert_eq!(target.got.try_iter().count(), 3, "each was sent once");
    assert_blameless(&proxy);
    assert_eq!(status(&post(&proxy, &"x".repeat(kept))), 502, "refused four times");
    assert_eq!(target.got.try_iter().count(), 4);
}

/// A body of 900 kB in which a lost or repeated piece shows.
fn large_upload() -> String {
    (0..100_000).map(|number| format!("{number:08},")).collect()
}

#[test]
fn large_upload_is_resent_after_goaway_within_buffer_budget() {
    const BUDGET: usize = 8 << 20;
    let target =
        Target::start(
            true,
            |connection, _| if connection < 2 { Reaction::Leave } else { Reaction::Reply },
        );
    let shedding = Arc::new(Shedding::beyond(10, Buffers::of(BUDGET)));
    let proxy =
        TestProxy::set_up(target.rule(), Setup { shedding: shedding.clone(), ..Setup::default() });

    let response = post(&proxy, &large_upload());

    assert_eq!(status(&response), 200, "{response}");
    assert_eq!(target.next().1, Reaction::Leave);
    assert_eq!(target.next().1, Reaction::Leave);
    assert!(target.next().2 == large_upload().as_bytes());
    assert_blameless(&proxy);
    eventually("the budget is returned", || shedding.buffers.hold(BUDGET).is_some());
}

#[test]
fn large_upload_is_not_resent_if_refused_or_possibly_processed() {
    let abandoning = Target::start(true, |_, _| Reaction::Abandon);
    let refusing = Target::start(true, |_, _| Reaction::Refuse);

    for (target, expected) in [(abandoning, 502), (refusing, 503)] {
        let response = post(&TestProxy::start(target.rule()), &large_upload());

        assert_eq!(status(&response), expected, "{response}");
        assert_eq!(target.got.try_iter().count(), 1);
    }
}

#[test]
fn fails_over_when_target_refuses_every_stream() {
    let ill = Target::start(true, |_, _| Reaction::Refuse);
    let well = Target::start(true, |_, _| Reaction::Reply);
    let mut rule = forward_by(Scheme::H2c, &[ill.address, well.address]);
    rule.balance = Balance::First;
    let proxy = TestProxy::start(rule);
    let answer = post(&proxy, "order");
    assert_eq!(status(&answer), 200, "{answer}");
    assert_eq!(well.next().2, b"order", "another one gets all of it");
    assert_eq!(ill.got.try_iter().count(), 4, "after three repeats");
    assert!(proxy.shown().contains("outcome=\"failure\"} 1"), "{}", proxy.shown());
    // With a single target there is no alternative.
    let proxy = TestProxy::start(ill.rule());
    assert_eq!(status(&post(&proxy, "order")), 502);
}
