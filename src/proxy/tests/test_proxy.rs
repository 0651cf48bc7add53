//! A proxy, origins and clients for tests: plain blocking sockets around real traffic threads.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio_util::sync::CancellationToken;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::moment::WallTime;
use tradewind_model::network::Network;
use tradewind_model::rule::ports::{DEFAULT_PORT, NamedPort};
use tradewind_model::rule::{Action, Redirect, Rule, Scheme, Target, TargetAddress};
use tradewind_platform::net::sockets::{InheritedSockets, Sockets};
use tradewind_platform::tls::store::Certificates;
use tradewind_telemetry::access_log::AccessLog;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::RequestMetrics;
use tradewind_telemetry::request_record::RequestRecord;
use tradewind_telemetry::tracer::Tracer;

use crate::cache::store::CacheStore;
use crate::exchange::bounds::Bounds;
use crate::exchange::shedding::Shedding;
use crate::listener::quic::sockets::Http3Sockets;
use crate::listener::threads::{DrainCause, ProxyConfig, ProxyHandle, TlsListeners};
use crate::phases::acme::Challenges;
use crate::phases::rate_limit::limiter::RateLimiter;
use crate::routes::table::{RouteChange, RoutesState};
use crate::upstream::dial::Distance;
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::AddressPolicy;
use crate::upstream::tls::TargetTls;

/// The timeout for every wait. It is long enough for a loaded machine, and rarely reached.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A proxy with one rule, `one`, and its counters.
pub(super) struct TestProxy {
    pub(super) handle: ProxyHandle,
    pub(super) state: RoutesState,
    pub(super) metrics: Arc<RequestMetrics>,
    pub(super) clock: Clock,
    /// The record of every finished request.
    pub(super) records: Arc<Mutex<Receiver<RequestRecord>>>,
}

/// The optional settings of a test proxy.
pub(super) struct Setup {
    /// The number of traffic threads. `http3` overrides it.
    pub(super) threads: usize,
    /// Named ports, in the syntax of `--port`.
    pub(super) ports: &'static [&'static str],
    pub(super) bounds: Bounds,
    pub(super) distance: Option<Distance>,
    pub(super) access_log: Option<Arc<AccessLog>>,
    pub(super) tracer: Option<Arc<Tracer>>,
    /// Enables TLS.
    pub(super) certificates: Option<Arc<Certificates>>,
    /// Serves clear text despite `certificates`, as with `--redirect-https`.
    pub(super) redirect_port: Option<u16>,
    /// Serves HTTP/3 in addition to TLS over TCP.
    pub(super) http3: Option<Http3Setup>,
    pub(super) target_tls: Arc<TargetTls>,
    pub(super) proxy_protocol_peers: Vec<Network>,
    pub(super) trusted_proxies: Vec<Network>,
    pub(super) shedding: Arc<Shedding>,
    pub(super) cache_store: Arc<CacheStore>,
    pub(super) challenges: Arc<ArcSwap<Challenges>>,
    pub(super) relaying: Relaying,
    pub(super) limiter: Arc<RateLimiter>,
}

/// The HTTP/3 thread count and, for a hot restart, the sockets of the previous proxy.
pub(super) struct Http3Setup {
    pub(super) threads: usize,
    pub(super) before: Option<(SocketAddr, InheritedSockets)>,
}

impl Http3Setup {
    fn open(self) -> (Sockets, Option<Http3Sockets>) {
        let Http3Setup { threads, before } = self;
        if let Some((address, mut inherited)) = before {
            let sockets = Sockets::open(&[address], threads, &mut inherited).unwrap();
            let http3 = Http3Sockets::open(&[address], threads, inherited.datagrams).unwrap();
            return (sockets, Some(http3));
        }
        loop {
            let sockets = any_port(threads);
            match Http3Sockets::open(&sockets.addresses, threads, Default::default()) {
                // The port is free for TCP, but another test's client uses it for UDP.
                Err(error) if error.reason.kind() == std::io::ErrorKind::AddrInUse => {}
                opened => return (sockets, Some(opened.unwrap())),
            }
        }
    }
}

fn any_port(threads: usize) -> Sockets {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    Sockets::open(&[any], threads, &mut InheritedSockets::default()).unwrap()
}

fn add_ports(sockets: &mut Sockets, ports: &[&str]) {
    let ports = Vec::from_iter(ports.iter().map(|text| NamedPort::parse(text).unwrap()));
    let more =
        Sockets::open_with_ports(&[], &ports, sockets.rows.len(), &mut InheritedSockets::default())
            .unwrap();
    sockets.named = more.named;
    sockets.rows.iter_mut().zip(more.rows).for_each(|(row, more)| row.extend(more));
}

impl Default for Setup {
    fn default() -> Self {
        Setup {
            threads: 1,
            ports: &[],
            // Most tests expect the next request after a failed fetch to reach the target.
            bounds: Bounds { stale_after_failure: Duration::ZERO, ..Bounds::default() },
            distance: None,
            access_log: None,
            tracer: None,
            certificates: None,
            redirect_port: None,
            http3: None,
            target_tls: Arc::new(TargetTls::new(&[], None).unwrap()),
            proxy_protocol_peers: Vec::new(),
            trusted_proxies: Vec::new(),
            shedding: Arc::default(),
            cache_store: Arc::default(),
            challenges: Arc::default(),
            relaying: Relaying::default(),
            limiter: Arc::default(),
        }
    }
}

impl TestProxy {
    pub(super) fn start(rule: Rule) -> TestProxy {
        TestProxy::set_up(rule, Setup::default())
    }

    /// Starts a proxy whose rule has a short idle timeout.
    pub(super) fn impatient(mut rule: Rule, bounds: Bounds) -> TestProxy {
        rule.timeouts.idle = Duration::from_secs(2);
        TestProxy::within(rule, bounds)
    }

    pub(super) fn within(rule: Rule, bounds: Bounds) -> TestProxy {
        TestProxy::set_up(rule, Setup { bounds, ..Setup::default() })
    }

    /// Starts a proxy with this simulated one-way delay to every target.
    pub(super) fn far(rule: Rule, distance: Duration) -> TestProxy {
        let distance: Distance = Arc::new(move |_: &TargetAddress| distance);
        TestProxy::set_up(rule, Setup { distance: Some(distance), ..Setup::default() })
    }

    pub(super) fn set_up(rule: Rule, setup: Setup) -> TestProxy {
        let metrics = Arc::new(RequestMetrics::default());
        let mut state = RoutesState::new(metrics.clone());
        state.set_region(&setup.relaying.region);
        if !setup.relaying.listen.is_empty() {
            state.serve_as_relay();
        }
        let clock = Clock::new();
        let (mut sockets, http3) = match setup.http3 {
            Some(http3) => http3.open(),
            None => (any_port(setup.threads), None),
        };
        add_ports(&mut sockets, setup.ports);
        let addresses = sockets.addresses.clone();
        let mut relaying = setup.relaying;
        if !relaying.listen.is_empty() {
            // A relay's only port accepts connections from other nodes.
            relaying.listen.clone_from(&addresses);
        }
        let (records, ended) = channel();
        let handle = ProxyHandle::start(ProxyConfig {
            records,
            node: "edge".to_string(),
            sockets,
            http3,
            target_tls: setup.target_tls,
            proxy_protocol_peers: setup.proxy_protocol_peers,
            trusted_proxies: setup.trusted_proxies,
            tls: setup.certificates.map(|certificates| TlsListeners {
                addresses: if setup.redirect_port.is_some() { Vec::new() } else { addresses },
                certificates,
                redirect_port: setup.redirect_port,
            }),
            policy: Arc::new(AddressPolicy {
                loopback: Network::everywhere(),
                ..AddressPolicy::default()
            }),
            distance: setup.distance,
            routes: state.published(),
            challenges: setup.challenges,
            limiter: setup.limiter,
            logins: Arc::default(),
            metrics: metrics.clone(),
            access_log: setup.access_log,
            tracer: setup.tracer,
            clock,
            bounds: setup.bounds,
            shedding: setup.shedding,
            cache_store: setup.cache_store,
            relaying,
        })
        .unwrap();
        let mut proxy =
            TestProxy { handle, state, metrics, clock, records: Arc::new(Mutex::new(ended)) };
        assert!(proxy.put("one", rule).is_empty());
        proxy
    }

    /// Activates a rule, and returns the rules that were rejected.
    pub(super) fn put(&mut self, id: &str, rule: Rule) -> Vec<(RuleId, String)> {
        let change = RouteChange {
            id: RuleId::parse(id).unwrap(),
            version: Version::new(1),
            rule: Some(Arc::new(rule)),
            created: WallTime(1),
        };
        let rejected = self.state.apply(vec![change]);
        self.state.publish();
        rejected
    }

    /// Drains the proxy, and waits up to `timeout` for running requests to finish.
    pub(super) async fn drain(self, timeout: Duration) {
        self.handle.drain(DrainCause::Shutdown, timeout, CancellationToken::new()).await;
    }

    /// Drains on another thread, as after a hot restart. Returns once the listener is closed.
    pub(super) fn hot_restart(self) -> std::thread::JoinHandle<()> {
        let address = self.handle.addresses()[0];
        let drain =
            self.handle.drain(DrainCause::HotRestart, TEST_TIMEOUT * 3, CancellationToken::new());
        let draining = std::thread::spawn(move || block_on(drain));
        eventually("the listener is closed", || TcpStream::connect(address).is_err());
        draining
    }

    pub(super) fn client(&self) -> TcpStream {
        self.client_at(DEFAULT_PORT)
    }

    pub(super) fn client_at(&self, port: &str) -> TcpStream {
        let named = self.handle.named_ports().iter().find(|it| it.name == port);
        let stream =
            TcpStream::connect(named.map_or(self.handle.addresses()[0], |it| it.address)).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        stream
    }

    /// Sends raw bytes, and reads until the proxy closes the connection.
    pub(super) fn raw(&self, bytes: &str) -> String {
        let mut client = self.client();
        client.write_all(bytes.as_bytes()).unwrap();
        read_all(&mut client)
    }

    /// Like `raw`, but from the source address `127.0.1.{client}`.
    pub(super) fn raw_from(&self, client: u8, bytes: &str) -> String {
        let socket =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 1, client], 0)).into()).unwrap();
        socket.connect(&self.handle.addresses()[0].into()).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        (&socket).write_all(bytes.as_bytes()).unwrap();
        read_all(&mut &socket)
    }

    pub(super) fn get(&self) -> String {
        self.raw("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
    }

    /// Returns the metrics in the Prometheus text format.
    pub(super) fn shown(&self) -> String {
        let mut text = String::new();
        self.metrics.write(&mut text);
        text
    }
}

/// Returns an address that refuses connections. The port stays bound, so no other socket gets it.
pub(super) fn closed_port() -> SocketAddr {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    // Keep the socket open until the tests end.
    std::mem::forget(socket);
    address
}

/// Returns a rule that forwards all requests to these targets.
pub(super) fn forward(origins: &[SocketAddr]) -> Rule {
    forward_by(Scheme::Http, origins)
}

/// Returns a redirect to the requested URL. Tests override the fields that they need.
pub(super) fn redirect() -> Redirect {
    Redirect {
        scheme: None,
        host: None,
        port: None,
        keeps_port: false,
        path: None,
        status: Some(308),
        templates: None,
    }
}

/// Like `forward`, but with the given scheme.
pub(super) fn forward_by(scheme: Scheme, origins: &[SocketAddr]) -> Rule {
    let target = |at: &SocketAddr| {
        Target::new(TargetAddress { scheme, host: at.ip().to_string(), port: at.port(), via: None })
    };
    Rule::new(Action::Forward(origins.iter().map(target).collect()))
}

/// Handles a request head at an origin, and returns whether to keep the connection open.
pub(super) type Answering = fn(&str, &mut TcpStream) -> bool;

/// An origin that records each request head with the number of its connection.
pub(super) struct Origin {
    pub(super) address: SocketAddr,
    heads: Receiver<(usize, String)>,
}

impl Origin {
    pub(super) fn start(answer: Answering) -> Origin {
        Origin::at(TcpListener::bind("127.0.0.1:0").unwrap(), answer)
    }

    pub(super) fn at(listener: TcpListener, answer: Answering) -> Origin {
        let address = listener.local_addr().unwrap();
        let (said, heads) = channel();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().flatten().enumerate() {
                let said = said.clone();
                std::thread::spawn(move || serve(stream, number, &said, answer));
            }
        });
        Origin { address, heads }
    }

    pub(super) fn next(&self) -> (usize, String) {
        self.heads.recv_timeout(TEST_TIMEOUT).expect("a request reaches the origin")
    }

    /// Returns the next recorded request without waiting.
    pub(super) fn soon(&self) -> Result<(usize, String), TryRecvError> {
        self.heads.try_recv()
    }

    pub(super) fn is_left_alone(&self) -> bool {
        self.heads.try_recv().is_err()
    }
}

fn serve(mut stream: TcpStream, number: usize, said: &Sender<(usize, String)>, answer: Answering) {
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    while let Some(head) = read_until(&mut stream, "\r\n\r\n") {
        if said.send((number, head.clone())).is_err() || !answer(&head, &mut stream) {
            return;
        }
    }
}

/// Reads byte by byte up to and including `end`. Returns `None` if the stream ends first.
pub(super) fn read_until(stream: &mut impl Read, end: &str) -> Option<String> {
    let mut read = Vec::new();
    let mut byte = [0u8; 1];
    while !read.ends_with(end.as_bytes()) {
        if stream.read(&mut byte).ok()? == 0 {
            return None;
        }
        read.push(byte[0]);
    }
    Some(String::from_utf8_lossy(&read).into_owned())
}

/// Reads until the connection is closed or reset.
pub(super) fn read_all(stream: &mut impl Read) -> String {
    let mut all = Vec::new();
    let _ = stream.read_to_end(&mut all);
    String::from_utf8_lossy(&all).into_owned()
}

/// Responds with status 200 and the body `ok`.
pub(super) fn ok(_: &str, stream: &mut TcpStream) -> bool {
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").is_ok()
}

/// Responds with the request body.
pub(super) fn echo(head: &str, stream: &mut TcpStream) -> bool {
    let length = field(head, "content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    stream.read_exact(&mut body).unwrap();
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all(&[head.as_bytes(), &body].concat()).is_ok()
}

/// Responds with an endless body.
pub(super) fn vast(_: &str, stream: &mut TcpStream) -> bool {
    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n");
    let block = vec![b'x'; 1 << 20];
    // The loop ends when the proxy closes the connection.
    while stream.write_all(&block).is_ok() {}
    false
}

/// Never responds.
pub(super) fn silent(_: &str, _: &mut TcpStream) -> bool {
    true
}

pub(super) fn field<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    head.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        key.eq_ignore_ascii_case(name).then_some(value.trim())
    })
}

pub(super) fn status(answer: &str) -> u16 {
    answer.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0)
}

pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    tokio::task::LocalSet::new().block_on(&runtime.enable_all().build().unwrap(), future)
}

/// Runs an async client on two worker threads, so that the test can block while it polls.
pub(super) fn with_runtime<F: Future>(future: F) -> F::Output {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(2).enable_all().build().unwrap().block_on(future)
}

/// Polls a condition until it holds, and panics after `TEST_TIMEOUT`.
pub(crate) fn eventually(what: &str, mut claim: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !claim() {
        assert!(begun.elapsed() < TEST_TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
