//! One client cannot break the requests of others that share an HTTP/2 connection to a target.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response};
use tokio::sync::{mpsc, watch};
use tradewind_model::rule::{Action, Scheme};

use super::refused_streams::assert_blameless;
use crate::tests::downstream::http2::connect;
use crate::tests::relays::requests::{address, first, only_from_sin, relay};
use crate::tests::test_proxy::{
    TEST_TIMEOUT, TestProxy, eventually, forward_by, read_all, read_until, status, with_runtime,
};
use crate::upstream::sharing::{MAX_EXCLUSIVE_CONNECTIONS, MAX_HEAD_TRIALS};

/// The longest field that the target accepts by default, as nginx does.
const MAX_FIELD_BYTES: usize = 8 << 10;
/// The cancelled streams after which the target closes a connection, as Tomcat does.
const MAX_CANCELLATIONS: usize = 6;

/// A target that closes a connection with ENHANCE_YOUR_CALM after a long field or too many
/// cancellations. It holds requests for `/held` until `release`, and the body of `/events` too.
struct StrictTarget {
    address: SocketAddr,
    state: Arc<TargetState>,
    /// The number of each request's connection.
    requests: Receiver<usize>,
}

struct TargetState {
    max_field_bytes: AtomicUsize,
    closed_connections: AtomicUsize,
    is_released: watch::Sender<bool>,
    has_crashed: watch::Sender<bool>,
}

impl StrictTarget {
    fn start() -> StrictTarget {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let (tx, requests) = channel();
        let state = Arc::new(TargetState {
            max_field_bytes: MAX_FIELD_BYTES.into(),
            closed_connections: 0.into(),
            is_released: watch::Sender::new(false),
            has_crashed: watch::Sender::new(false),
        });

        let shared = state.clone();
        let accepting = async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            for number in 0..usize::MAX {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(serve(stream, number, shared.clone(), tx.clone()));
            }
        };
        std::thread::spawn(move || with_runtime(accepting));
        StrictTarget { address, state, requests }
    }

    fn proxy(&self) -> TestProxy {
        TestProxy::start(forward_by(Scheme::H2c, &[self.address]))
    }

    /// Waits for `count` requests, and returns the connections that carried them.
    fn connections_of(&self, count: usize) -> BTreeSet<usize> {
        let next = |_| self.requests.recv_timeout(TEST_TIMEOUT).expect("a request arrives");
        (0..count).map(next).collect()
    }

    fn release(&self) {
        self.state.is_released.send_replace(true);
    }

    fn closed_connections(&self) -> usize {
        self.state.closed_connections.load(Relaxed)
    }
}

async fn serve(
    stream: tokio::net::TcpStream,
    number: usize,
    state: Arc<TargetState>,
    requests: Sender<usize>,
) {
    let mut builder = h2::server::Builder::new();
    builder.max_concurrent_streams(100).max_header_list_size(1 << 20);
    let Ok(mut connection) = builder.handshake(stream).await else { return };
    let (cancelled, mut cancellations) = mpsc::unbounded_channel();

    let mut has_crashed = state.has_crashed.subscribe();
    if *has_crashed.borrow() {
        return;
    }
    let mut cancelled_streams = 0;
    while cancelled_streams < MAX_CANCELLATIONS {
        tokio::select! {
            _ = has_crashed.changed() => return,
            _ = cancellations.recv() => cancelled_streams += 1,
            accepted = connection.accept() => {
                let Some(Ok((request, response))) = accepted else { return };
                let _ = requests.send(number);
                if longest_field(&request) > state.max_field_bytes.load(Relaxed) {
                    break;
                }
                tokio::spawn(respond(request, response, state.clone(), cancelled.clone()));
            }
        }
    }

    state.closed_connections.fetch_add(1, Relaxed);
    connection.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
    let _ = poll_fn(|cx| connection.poll_closed(cx)).await;
}

fn longest_field(request: &Request<RecvStream>) -> usize {
    let path = request.uri().path_and_query().unwrap().as_str().len();
    request.headers().values().map(|value| value.len()).fold(path, usize::max)
}

async fn respond(
    request: Request<RecvStream>,
    mut response: SendResponse<Bytes>,
    state: Arc<TargetState>,
    cancelled: mpsc::UnboundedSender<()>,
) -> Option<()> {
    let mut is_released = state.is_released.subscribe();
    if request.uri().path() == "/held" {
        tokio::select! {
            _ = is_released.wait_for(|is_released| *is_released) => {}
            _ = poll_fn(|cx| response.poll_reset(cx)) => return cancelled.send(()).ok(),
        }
    }

    let mut body = response.send_response(Response::new(()), false).ok()?;
    if request.uri().path() == "/events" {
        body.send_data(Bytes::from_static(b"first event"), false).ok()?;
        is_released.wait_for(|is_released| *is_released).await.ok()?;
    }
    body.send_data(Bytes::from_static(b"complete"), true).ok()
}

/// Sends a POST, which is never retried, with a query of this many bytes.
fn begin_post(proxy: &TestProxy, path: &str, query_bytes: usize) -> TcpStream {
    let query = "a".repeat(query_bytes);
    let mut client = proxy.client();
    let request = format!("POST {path}?{query} HTTP/1.0\r\nhost: a\r\ncontent-length: 0\r\n\r\n");
    client.write_all(request.as_bytes()).unwrap();
    client
}

fn begin_events(proxy: &TestProxy) -> TcpStream {
    let mut client = begin_post(proxy, "/events", 0);
    read_until(&mut client, "first event").expect("the stream begins");
    client
}

fn status_of(mut client: TcpStream) -> u16 {
    status(&read_all(&mut client))
}

fn assert_complete(mut client: TcpStream) {
    let rest = read_all(&mut client);
    assert!(rest.ends_with("complete"), "{rest}");
}

/// Cancels `count` requests after they have reached the target.
fn cancel_requests(proxy: &TestProxy, target: &StrictTarget, count: usize) {
    let in_flight = proxy.metrics.in_flight.get();
    let clients = Vec::from_iter((0..count).map(|_| begin_post(proxy, "/held", 0)));
    target.connections_of(count);

    drop(clients);
    eventually("the requests are cancelled", || proxy.metrics.in_flight.get() <= in_flight);
}

/// Makes the target close its shared connection, and waits until the proxy has noticed.
fn overuse_connection(proxy: &TestProxy, target: &StrictTarget) {
    let victims = Vec::from_iter((0..10).map(|_| begin_post(proxy, "/held", 0)));
    let streams = Vec::from_iter((0..10).map(|_| begin_events(proxy)));
    assert_eq!(target.connections_of(20).len(), 1);

    cancel_requests(proxy, target, MAX_CANCELLATIONS);

    for victim in victims {
        assert_eq!(status_of(victim), 502);
    }
    for mut stream in streams {
        assert_eq!(read_all(&mut stream), "");
    }
    eventually("all requests have ended", || proxy.metrics.in_flight.get() == 0);
}

#[test]
fn oversized_headers_fail_only_their_own_request() {
    let target = StrictTarget::start();
    let proxy = target.proxy();
    let order = begin_post(&proxy, "/held", 0);
    let events = begin_events(&proxy);

    for _ in 0..10 {
        assert_eq!(status_of(begin_post(&proxy, "/", 12_000)), 431);
    }

    assert_eq!(target.closed_connections(), 10);
    target.release();
    assert_complete(order);
    assert_complete(events);
    assert_blameless(&proxy);
}

#[test]
fn request_with_rejected_headers_is_not_retried() {
    let targets = [StrictTarget::start(), StrictTarget::start()];
    let proxy =
        TestProxy::start(forward_by(Scheme::H2c, &[targets[0].address, targets[1].address]));

    let response = proxy.raw(&format!("GET /{} HTTP/1.0\r\nhost: a\r\n\r\n", "a".repeat(12_000)));

    assert_eq!(status(&response), 431, "{response}");
    assert_eq!(targets[0].closed_connections() + targets[1].closed_connections(), 1);
}

#[test]
fn rejected_headers_do_not_disable_connection_sharing() {
    let target = StrictTarget::start();
    let proxy = target.proxy();
    assert_eq!(status_of(begin_post(&proxy, "/", 12_000)), 431);
    target.connections_of(1);

    let _held = Vec::from_iter((0..5).map(|_| begin_post(&proxy, "/held", 0)));

    assert_eq!(target.connections_of(5).len(), 1);
}

#[test]
fn relay_returns_431_without_penalising_target() {
    let target = StrictTarget::start();
    let mut rule = only_from_sin(&[target.address]);
    let Action::Forward(targets) = &mut rule.action else { panic!() };
    targets[0].address.scheme = Scheme::H2c;
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[address(&relay)]);
    let events = begin_events(&proxy);

    let rejected_by_target = status_of(begin_post(&proxy, "/", 12_000));
    let beyond_ascii = "ä".repeat(30_000);
    let rejected_by_relay =
        proxy.raw(&format!("GET / HTTP/1.0\r\nhost: a\r\nx: {beyond_ascii}\r\n\r\n"));

    assert_eq!(rejected_by_target, 431);
    assert_eq!(status(&rejected_by_relay), 431, "{rejected_by_relay}");
    target.release();
    assert_complete(events);
    assert_blameless(&proxy);
    let rows = relay.state.latency_rows(relay.clock.now());
    assert!(rows.iter().all(|row| row.err == 0.0), "{rows:?}");
}

#[test]
fn large_cookies_reach_target_that_limits_each_field() {
    let target = StrictTarget::start();
    let cookies = Vec::from_iter((0..6).map(|name| format!("{name}={}", "a".repeat(2_000))));

    let request = format!("GET / HTTP/1.0\r\nhost: a\r\ncookie: {}\r\n\r\n", cookies.join("; "));
    let response = target.proxy().raw(&request);

    assert_eq!(status(&response), 200, "{response}");
}

#[test]
fn requests_share_connection_up_to_accepted_header_size() {
    let target = StrictTarget::start();
    target.state.max_field_bytes.store(20_000, Relaxed);
    let proxy = target.proxy();
    assert_eq!(status_of(begin_post(&proxy, "/", 15_000)), 200);
    target.connections_of(1);

    let _accepted = Vec::from_iter((0..5).map(|_| begin_post(&proxy, "/held", 14_000)));
    let shared = target.connections_of(5);
    let _larger = begin_post(&proxy, "/held", 16_000);

    assert_eq!(shared.len(), 1);
    assert!(target.connections_of(1).is_disjoint(&shared));
}

#[test]
fn requests_with_growing_headers_reuse_one_connection() {
    let target = StrictTarget::start();
    target.state.max_field_bytes.store(60_000, Relaxed);
    let proxy = target.proxy();

    for query_bytes in (10_000..50_000).step_by(4_000) {
        assert_eq!(status_of(begin_post(&proxy, "/", query_bytes)), 200);
    }

    assert_eq!(target.connections_of(10).len(), 1);
}

#[test]
fn slow_requests_with_large_headers_share_connections() {
    let target = StrictTarget::start();
    target.state.max_field_bytes.store(20_000, Relaxed);
    let proxy = target.proxy();
    let burst = 3 * MAX_HEAD_TRIALS;

    let clients = Vec::from_iter((0..burst).map(|_| begin_post(&proxy, "/held", 12_000)));
    let connections = target.connections_of(burst);

    assert!(connections.len() < 2 * MAX_HEAD_TRIALS, "{connections:?}");
    assert_eq!(status_of(begin_post(&proxy, "/", 13_000)), 200);
    target.release();
    clients.into_iter().for_each(assert_complete);
}

#[test]
fn large_get_is_retried_after_target_crashes() {
    let targets = [StrictTarget::start(), StrictTarget::start()];
    targets.iter().for_each(|target| target.state.max_field_bytes.store(20_000, Relaxed));
    let proxy =
        TestProxy::start(forward_by(Scheme::H2c, &[targets[0].address, targets[1].address]));
    let mut client = proxy.client();
    write!(client, "GET /held?{} HTTP/1.0\r\nhost: a\r\n\r\n", "a".repeat(12_000)).unwrap();
    let mut first = None;
    eventually("a target has the request", || {
        first = targets.iter().position(|target| target.requests.try_recv().is_ok());
        first.is_some()
    });

    let [crashing, other] = [first.unwrap(), 1 - first.unwrap()].map(|at| &targets[at]);
    other.release();
    crashing.state.has_crashed.send_replace(true);

    assert_complete(client);
}

#[test]
fn late_close_is_not_mistaken_for_header_rejection() {
    let target = StrictTarget::start();
    target.state.max_field_bytes.store(20_000, Relaxed);
    let proxy = target.proxy();
    let clients =
        Vec::from_iter((0..=MAX_HEAD_TRIALS).map(|_| begin_post(&proxy, "/held", 12_000)));
    // The last request is sent only after a trial has ended.
    target.connections_of(clients.len());

    target.state.has_crashed.send_replace(true);

    assert!(clients.into_iter().map(status_of).filter(|status| *status == 502).count() >= 2);
}

#[test]
fn accepted_header_size_resets_when_target_lowers_limit() {
    let target = StrictTarget::start();
    target.state.max_field_bytes.store(20_000, Relaxed);
    let proxy = target.proxy();
    assert_eq!(status_of(begin_post(&proxy, "/", 12_000)), 200);

    target.state.max_field_bytes.store(MAX_FIELD_BYTES, Relaxed);

    // These heads are clearly smaller, because the coded length of a random request id varies.
    assert_eq!(status_of(begin_post(&proxy, "/", 11_000)), 502);
    assert_eq!(status_of(begin_post(&proxy, "/", 11_000)), 431);
}

#[test]
fn close_after_cancellations_is_not_counted_against_target() {
    let target = StrictTarget::start();
    let proxy = target.proxy();

    overuse_connection(&proxy, &target);

    let rows = proxy.state.latency_rows(proxy.clock.now());
    assert!(rows.iter().all(|row| row.err == 0.0), "{rows:?}");
    assert_eq!(status(&proxy.get()), 200);
}

#[test]
fn cancellations_are_isolated_after_target_closes_connection() {
    let target = StrictTarget::start();
    let proxy = target.proxy();
    overuse_connection(&proxy, &target);
    let order = begin_post(&proxy, "/held", 0);
    let events = begin_events(&proxy);
    target.connections_of(2);

    cancel_requests(&proxy, &target, 2 * MAX_CANCELLATIONS);
    for _ in 0..2 * MAX_CANCELLATIONS {
        cancel_requests(&proxy, &target, 1);
    }

    target.release();
    assert_complete(order);
    assert_complete(events);
    assert_eq!(target.closed_connections(), 1);
}

#[test]
fn exclusive_connections_are_reused() {
    let target = StrictTarget::start();
    let proxy = target.proxy();
    overuse_connection(&proxy, &target);

    for _ in 0..5 {
        assert_eq!(status(&proxy.get()), 200);
    }

    assert_eq!(target.connections_of(5).len(), 1);
}

#[test]
fn streams_share_connection_beyond_exclusive_connection_limit() {
    let target = StrictTarget::start();
    let proxy = target.proxy();
    overuse_connection(&proxy, &target);
    let count = MAX_EXCLUSIVE_CONNECTIONS + 20;

    let connections = with_runtime(async {
        let mut responses = Vec::new();
        while responses.len() < count {
            let mut client = connect(&proxy, &h2::client::Builder::new()).await;
            for _ in 0..(count - responses.len()).min(100) {
                client = client.ready().await.unwrap();
                let request = Request::get("http://a/events").body(()).unwrap();
                responses.push(client.send_request(request, true).unwrap().0.await.unwrap());
            }
        }
        target.connections_of(count)
    });

    assert_eq!(connections.len(), MAX_EXCLUSIVE_CONNECTIONS + 1);
}
