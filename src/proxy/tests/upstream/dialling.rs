//! Names with several addresses: an address without a server does not hide the others.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::RawFd;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::task::LocalSet;
use tokio::time::timeout;
use tradewind_balancer::prior::Prior;
use tradewind_model::network::Network;
use tradewind_model::rule::Scheme;
use tradewind_platform::net::happy_eyeballs::STAGGER;

use crate::routes::prober::visit;
use crate::tests::test_proxy::{TEST_TIMEOUT, TestProxy, block_on, closed_port, forward, status};
use crate::upstream::dial::{OpenedConnection, TargetDialer};
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::pool::{ConnectionPool, Endpoint};
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::{AddressPolicy, Resolver};
use crate::upstream::tls::TargetTls;

/// Simulates an unresponsive address: the accept queue is full, so SYNs are dropped.
pub(crate) struct BlackHole {
    _socket: Socket,
    _queued: Vec<TcpStream>,
}

impl BlackHole {
    /// None where something else is there.
    pub(crate) fn at(address: SocketAddr) -> Option<BlackHole> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&address.into()).ok()?;
        socket.listen(0).ok()?;
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(100)).ok();
        let queued: Vec<TcpStream> = std::iter::from_fn(connect).take(QUEUE).collect();
        assert!(queued.len() < QUEUE, "the queue never fills");
        Some(BlackHole { _socket: socket, _queued: queued })
    }
}

/// Sets up two addresses with the same port. `make` sets up the first, and the second has a
/// listener.
fn two<T>(make: impl Fn(SocketAddr) -> Option<T>) -> (T, TcpListener, [IpAddr; 2]) {
    let [first, second] = [2, 1].map(|last| IpAddr::V4(Ipv4Addr::new(127, 0, 0, last)));
    let listening = || TcpListener::bind((second, 0)).unwrap();
    // Another process may be using the port at the other address.
    let found = std::iter::repeat_with(listening).take(100).find_map(|listener| {
        let port = listener.local_addr().unwrap().port();
        Some((make(SocketAddr::new(first, port))?, listener))
    });
    let (made, listener) = found.expect("a port that is free at both addresses");
    (made, listener, [first, second])
}

#[test]
fn unused_target_is_probed_before_its_latency_expires() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = TestProxy::start(forward(&[listener.local_addr().unwrap()]));
    let now = proxy.clock.now();
    let prior = Prior { net_ms: 90.0, svc_ms: 5.0, err: 0.0, age: Duration::ZERO };
    let target = proxy.state.unknown_targets(now).remaining(now).remove(0);
    assert_eq!(proxy.state.import(&[(target, prior)].into(), now), 1);
    let state = Mutex::new(proxy.state);
    let (_, dialer) = named(Scheme::Http, 1, &[]);
    let pool = ConnectionPool::new(dialer, IdleBudget::unlimited());
    let net_at = |now| {
        block_on(LocalSet::new().run_until(visit(&state, &pool, now)));
        state.lock().unwrap().latency_rows(now)[0].net_ms
    };
    assert_eq!(net_at(now + Duration::from_secs(299)), 90.0, "not long enough ago");
    let near = net_at(now + Duration::from_secs(301));
    assert!(near < 80.0, "{near} ms");
    let due = state.lock().unwrap().unvisited(1, now + Duration::from_secs(302));
    assert!(due.is_empty(), "once is enough");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn port_probe_does_not_reach_application() {
    const PROBES: usize = 20;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let probe = |address: SocketAddr| {
        let (endpoint, dialer) = named(Scheme::Http, address.port(), &[address.ip()]);
        block_on(dialer.reach(&endpoint))
    };

    assert!((0..PROBES).all(|_| probe(listener.local_addr().unwrap()).is_ok()));
    // A thread that gets no processor for 200 ms lets the kernel complete that handshake.
    let seen = listener.incoming().map_while(Result::ok).count();
    assert!(seen < PROBES / 2, "{seen}");
    assert!(probe(closed_port()).is_err());
}

/// A target named `both`, and who finds these addresses for it.
pub(crate) fn named(scheme: Scheme, port: u16, addresses: &[IpAddr]) -> (Endpoint, TargetDialer) {
    let policy =
        Arc::new(AddressPolicy { loopback: Network::everywhere(), ..AddressPolicy::default() });
    let dialer = TargetDialer {
        resolver: Resolver::new(policy),
        distance: None,
        tls: Arc::new(TargetTls::new(&[], None).unwrap()),
        descriptors: RawFd::MAX,
        room: Arc::default(),
        relaying: Relaying::default(),
    };
    let endpoint = Endpoint::for_test(scheme, "both", port);
    endpoint.replica.as_ref().unwrap().name.finish_query(Ok(addresses.to_vec()), |_| true);
    (endpoint, dialer)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn connect_timeout_returns_504() {
    // Its port is found by binding: the hole is the only one there.
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let _hole = BlackHole::at(address).expect("the port is free");
    let mut rule = forward(&[address]);
    rule.timeouts.connect = Duration::from_millis(200);
    let answer = TestProxy::start(rule).get();
    assert_eq!(status(&answer), 504, "{answer}");
    assert!(answer.contains("error=connection_timeout"), "RFC 9209 2.3.7: {answer}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn dialer_tries_next_address_when_first_is_unresponsive() {
    let (_hole, listener, addresses) = two(BlackHole::at);
    let port = listener.local_addr().unwrap().port();
    let (endpoint, dialer) = named(Scheme::Http, port, &addresses);
    block_on(async {
        let opened = timeout(TEST_TIMEOUT, dialer.open(&endpoint, false)).await;
        let (opened, rtt) = opened.expect("the second address is tried").unwrap();
        assert!(matches!(opened, OpenedConnection::Http1(_)));
        assert!(rtt < STAGGER, "{rtt:?} is not the winner's alone");
        let reached = timeout(TEST_TIMEOUT, dialer.reach(&endpoint)).await;
        assert!(reached.expect("the second address is tried").is_ok());
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn next_dial_starts_with_other_address_after_timeout() {
    let (_hole, listener, addresses) = two(BlackHole::at);
    let port = listener.local_addr().unwrap().port();
    let (endpoint, dialer) = named(Scheme::Http, port, &addresses);
    block_on(async {
        let short = STAGGER * 3 / 4;
        assert!(timeout(short, dialer.open(&endpoint, false)).await.is_err(), "nobody answers");
        for _ in 0..3 {
            let connected = timeout(short, dialer.open(&endpoint, false)).await;
            assert!(connected.expect("the other address is tried first").is_ok());
        }
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn dialer_tries_next_address_after_tls_failure() {
    let (first, second, addresses) = two(|address| TcpListener::bind(address).ok());
    let port = second.local_addr().unwrap().port();
    let (endpoint, dialer) = named(Scheme::Https, port, &addresses);
    let (said, asked) = channel();
    for (number, listener) in [first, second].into_iter().enumerate() {
        let said = said.clone();
        std::thread::spawn(move || {
            // Takes the connection, and speaks no TLS over it.
            drop(listener.accept().unwrap());
            said.send(number).unwrap();
        });
    }
    block_on(async {
        let opened = timeout(TEST_TIMEOUT, dialer.open(&endpoint, false)).await;
        assert!(opened.expect("both close at once").is_err());
    });
    let asked = [(); 2].map(|()| asked.recv_timeout(TEST_TIMEOUT).expect("both are asked"));
    assert_eq!(asked, [0, 1]);
}

/// More than a queue without places holds.
const QUEUE: usize = 8;
