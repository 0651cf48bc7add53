//! The connections of a control port: limits on their number, and on how long they may be idle.
//!
//! A connection is closed when its peer sends no request, sends one too slowly, or doesn't read. No
//! source can hold all connections.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tradewind_identity::stream;
use tradewind_identity::stream::ControlPortTls;
use tradewind_model::lock::Locked;
use tradewind_platform::net::stall::WriteTimeout;

use super::tls_files::watch_certificates;
use super::unread_body;

/// Limits on the connections of a port.
#[derive(Clone, Copy, Debug)]
pub struct PortBounds {
    /// The maximum number of open connections. Further connections are closed immediately.
    pub connections: usize,
    /// The maximum number of connections from one IPv4 address or one IPv6 /64.
    pub per_source: usize,
    /// The timeout for a complete request head, measured from the accept or from the end of the
    /// previous request.
    pub head: Duration,
    /// How long a write may stall because the peer does not read.
    pub stalled: Duration,
    /// The number of file descriptors that this port leaves for the rest of the process.
    pub spare: u64,
}

impl Default for PortBounds {
    fn default() -> Self {
        PortBounds {
            connections: 2_048,
            // Several nodes may share an address, behind NAT or on one machine.
            per_source: 256,
            // This exceeds the interval at which neighbours compare their rules, so that their
            // connections stay open in between.
            head: Duration::from_mins(1),
            stalled: Duration::from_secs(30),
            spare: 0,
        }
    }
}

/// A request extension with the addresses and the TLS state of the connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionDetails {
    pub(crate) local: SocketAddr,
    pub remote: SocketAddr,
    /// Whether others on the network could read this connection. See `ServerStream::is_exposed`.
    pub(crate) is_exposed: bool,
    pub is_tls: bool,
    /// Whether the port has `--control-certificate`.
    pub(crate) has_certificate_files: bool,
}

/// Serves `router` until `ended` becomes true.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    bounds: PortBounds,
    tls: ControlPortTls,
    ended: watch::Receiver<bool>,
) {
    if let Some(files) = tls.files.clone() {
        watch_certificates("--control-certificate", files, &ended);
    }

    let mut accepted = accept(listener, bounds);
    let mut over = ended.clone();
    loop {
        let next = tokio::select! {
            next = accepted.recv() => next,
            _ = over.wait_for(|over| *over) => return,
        };
        let Some((stream, permit)) = next else { return };

        // Serve the connection in its own task, until it closes or the port ends.
        let router = router.clone();
        let tls = tls.clone();
        let mut over = ended.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = connection(stream, router, bounds, tls) => {}
                _ = over.wait_for(|over| *over) => {}
            }
            drop(permit);
        });
    }
}

/// Accepts connections until the receiver is dropped. Connections beyond `bounds` are closed
/// immediately. Running out of file descriptors delays new connections, and does not end open ones.
pub fn accept(
    listener: TcpListener,
    bounds: PortBounds,
) -> mpsc::Receiver<(TcpStream, ConnectionPermit)> {
    let (sender, receiver) = mpsc::channel(ACCEPT_QUEUE_LENGTH);
    tokio::spawn(async move {
        let limiter = ConnectionLimiter::new(bounds);
        let at = listener.local_addr().map_or_else(|_| String::new(), |at| at.to_string());
        let mut reached = RefusalLog { at, logged: None };

        loop {
            // Wait for a connection. After an error, pause and try again.
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = sender.closed() => return,
            };
            let (stream, peer) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    reached.log(&error.to_string());
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };

            // Close the connection if it exceeds a limit.
            let permit = match limiter.admit(stream.as_raw_fd(), peer) {
                Ok(permit) => permit,
                Err(limit) => {
                    reached.log(limit);
                    continue;
                }
            };

            // A failure to set the option only costs latency.
            let _ = stream.set_nodelay(true);
            if sender.send((stream, permit)).await.is_err() {
                return;
            }
        }
    });
    receiver
}

async fn connection(stream: TcpStream, router: Router, bounds: PortBounds, tls: ControlPortTls) {
    let Ok((stream, peer)) = stream::accept(stream, &tls).await else { return };

    let first_request = Arc::new(Notify::new());
    let received = first_request.clone();

    // Collect the details of the connection.
    let tcp = stream.tcp();
    let is_exposed = stream.is_exposed();
    let is_tls = stream.is_tls();
    let ends = tcp.local_addr().and_then(|local| Ok((local, tcp.peer_addr()?)));
    let has_certificate_files = tls.files.is_some();
    let addresses = ends.ok().map(|(local, remote)| ConnectionDetails {
        local,
        remote,
        is_exposed,
        is_tls,
        has_certificate_files,
    });

    // Attach the details and the peer's certified identity to each request.
    let service = hyper::service::service_fn(move |mut request: http::Request<_>| {
        received.notify_one();
        if let Some(addresses) = addresses {
            request.extensions_mut().insert(addresses);
        }
        if let Some(peer) = peer.clone() {
            request.extensions_mut().insert(peer);
        }
        unread_body::respond(router.clone(), request)
    });

    // Set the limits and timeouts of both protocols.
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(bounds.head)
        .max_buf_size(HEAD_BYTES)
        .half_close(false);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(HEAD_BYTES as u32)
        .keep_alive_interval(bounds.head)
        .keep_alive_timeout(bounds.stalled);

    let stream = TokioIo::new(WriteTimeout::new(stream, bounds.stalled));
    let mut serving = std::pin::pin!(builder.serve_connection(stream, service));

    // Close the connection unless its first request arrives in time. Hyper's own timeouts apply
    // only once it knows the protocol.
    tokio::select! {
        // An error of the connection needs no handling.
        _ = serving.as_mut() => return,
        first = tokio::time::timeout(bounds.head, first_request.notified()) => {
            if first.is_err() {
                return;
            }
        }
    }
    let _ = serving.await;
}

/// Logs the limit that causes connections to be refused, at most once a minute.
struct RefusalLog {
    at: String,
    logged: Option<Instant>,
}

impl RefusalLog {
    fn log(&mut self, limit: &str) {
        if self.logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) {
            self.logged = Some(Instant::now());
            tracing::warn!(port = %self.at, limit, "control port connection limit reached; \
                                                    refusing new connections");
        }
    }
}

/// Limits the number of connections, in total and per source.
struct ConnectionLimiter {
    room: Arc<Semaphore>,
    per_source: usize,
    /// The lowest file descriptor that is reserved for the rest of the process.
    descriptors: u64,
    /// The number of connections per source. Invariant: no entry is zero, so there are no more
    /// entries than connections.
    sources: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// Counts one connection towards the port's limits until the permit is dropped.
pub struct ConnectionPermit {
    /// The source that the connection is counted for. `None` once the peer has authenticated.
    source: Mutex<Option<IpAddr>>,
    sources: Arc<Mutex<HashMap<IpAddr, usize>>>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionLimiter {
    fn new(bounds: PortBounds) -> ConnectionLimiter {
        let limit = rlimit::getrlimit(rlimit::Resource::NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        ConnectionLimiter {
            descriptors: limit.saturating_sub(bounds.spare),
            room: Arc::new(Semaphore::new(bounds.connections)),
            per_source: bounds.per_source,
            sources: Arc::default(),
        }
    }

    /// Returns a permit for a new connection, or the name of the limit that is reached.
    fn admit(&self, descriptor: i32, peer: SocketAddr) -> Result<ConnectionPermit, &'static str> {
        let source = source_of(peer.ip());
        if u64::try_from(descriptor).is_ok_and(|it| it >= self.descriptors) {
            return Err("open files per process (ulimit -n)");
        }

        let permit = self.room.clone().try_acquire_owned();
        let permit = permit.map_err(|_| "connections to this port")?;

        let mut sources = self.sources.locked();
        if sources.get(&source).is_some_and(|held| *held >= self.per_source) {
            return Err("unauthenticated connections per client address");
        }
        *sources.entry(source).or_default() += 1;
        drop(sources);

        let source = Mutex::new(Some(source));
        Ok(ConnectionPermit { source, sources: self.sources.clone(), _permit: permit })
    }
}

impl ConnectionPermit {
    /// Exempts an authenticated connection from the limit per source, because thousands of nodes
    /// may share one address behind NAT.
    pub fn proved(&self) {
        let source = self.source.locked().take();
        let Some(source) = source else { return };

        let mut sources = self.sources.locked();
        if let Some(held) = sources.get_mut(&source) {
            *held -= 1;
            if *held == 0 {
                sources.remove(&source);
            }
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.proved();
    }
}

/// Returns the key for the limit per source. An IPv6 address is cut to its /64, because a host owns
/// that whole prefix (RFC 6177).
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::from([a, b, c, d, 0, 0, 0, 0])
        }
        address => address,
    }
}

/// The maximum number of accepted connections that wait to be served.
const ACCEPT_QUEUE_LENGTH: usize = 64;
/// The minimum time between two log messages about a limit.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The largest request head; peers send small ones.
const HEAD_BYTES: usize = 32 << 10;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 64;

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use axum::routing::get;

    use super::*;

    const SHORT_TIMEOUT: Duration = Duration::from_millis(200);
    const TIMEOUT: Duration = Duration::from_secs(10);
    const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";

    struct TestServer {
        at: SocketAddr,
        runtime: tokio::runtime::Runtime,
        _ended: watch::Sender<bool>,
    }

    impl TestServer {
        fn start(bounds: PortBounds) -> TestServer {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
            let at = listener.local_addr().unwrap();
            let (ended, over) = watch::channel(false);
            let router = Router::new()
                .route("/", get(|| async { "here" }))
                .route("/large", get(|| async { vec![b'x'; 64 << 20] }));
            runtime.spawn(serve(listener, router, bounds, ControlPortTls::default(), over));
            TestServer { at, runtime, _ended: ended }
        }

        fn client(&self) -> TcpStream {
            let stream = TcpStream::connect(self.at).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            stream
        }

        fn responds(&self) -> bool {
            gets_response(&mut self.client())
        }
    }

    fn gets_response(stream: &mut TcpStream) -> bool {
        let mut answer = [0; 15];
        stream.write_all(GET).is_ok()
            && stream.read_exact(&mut answer).is_ok()
            && answer.starts_with(b"HTTP/1.1 200 OK")
    }

    /// Returns the time until the server closes the connection, ignoring any data that it sends.
    fn time_until_closed(stream: &mut TcpStream) -> Duration {
        let begun = Instant::now();
        let mut rest = Vec::new();
        match stream.read_to_end(&mut rest) {
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
        }
        begun.elapsed()
    }

    #[test]
    fn closes_connection_without_complete_request() {
        let server = TestServer::start(PortBounds { head: SHORT_TIMEOUT, ..PortBounds::default() });
        // Nothing; what could be either protocol; half a head; a whole preface.
        let beginnings: [&[u8]; 4] =
            [b"", b"P", b"GET / HTTP/1.1\r\nhost:", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"];
        for beginning in beginnings {
            let mut client = server.client();
            client.write_all(beginning).unwrap();
            let took = time_until_closed(&mut client);
            assert!(took >= SHORT_TIMEOUT / 2 && took < TIMEOUT, "{beginning:?}: {took:?}");
        }

        // Half a preface may be refused at once.
        let mut client = server.client();
        client.write_all(b"PRI * HTTP/2.0\r\n").unwrap();
        assert!(time_until_closed(&mut client) < TIMEOUT);

        let mut drip = server.client();
        let begun = Instant::now();
        for byte in b"GET / HTTP/1.1\r\nx-slow: ".iter().chain(std::iter::repeat(&b'x')) {
            if drip.write_all(&[*byte]).is_err() {
                break;
            }
            assert!(begun.elapsed() < TIMEOUT, "a byte now and then holds a connection");
            std::thread::sleep(Duration::from_millis(10));
        }
        let mut kept = server.client();
        assert!(gets_response(&mut kept));
        assert!(time_until_closed(&mut kept) < TIMEOUT, "an idle connection ends too");
    }

    #[test]
    fn closes_connection_when_client_stops_reading() {
        let bounds = PortBounds { stalled: SHORT_TIMEOUT, connections: 1, ..PortBounds::default() };
        let server = TestServer::start(bounds);
        let mut client = server.client();
        client.write_all(b"GET /large HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        let mut first = [0; 1];
        client.read_exact(&mut first).unwrap();
        let begun = Instant::now();
        while !server.responds() {
            assert!(begun.elapsed() < TIMEOUT, "its permit is never returned");
        }
    }

    #[test]
    fn enforces_per_client_and_total_connection_limits() {
        let bounds = PortBounds { connections: 8, per_source: 4, ..PortBounds::default() };
        let server = TestServer::start(bounds);

        let mut held: Vec<TcpStream> = (0..4).map(|_| server.client()).collect();
        assert!(held.iter_mut().all(gets_response));
        assert_eq!(
            time_until_closed(&mut server.client()).as_secs(),
            0,
            "one too many is closed at once"
        );

        let limiter = ConnectionLimiter::new(bounds);
        let at = |host: u8| SocketAddr::from(([10, 0, 0, host], 1));
        let permits: Vec<_> = (0..8).filter_map(|_| limiter.admit(3, at(1)).ok()).collect();
        assert_eq!(permits.len(), 4);

        let mapped: SocketAddr = "[::ffff:10.0.0.1]:1".parse().unwrap();
        assert!(limiter.admit(3, mapped).is_err(), "the same source as an IPv6 address");
        let [one, other, far] = ["2001:db8::1", "2001:db8::ffff:2", "2001:db8:0:1::1"]
            .map(|address| source_of(address.parse().unwrap()));
        assert!(one == other && one != far, "a /64 is one source");

        let others: Vec<_> = (2..9).filter_map(|host| limiter.admit(3, at(host)).ok()).collect();
        assert_eq!(others.len(), 4, "and all together are bounded");

        drop((permits, others));
        assert!(limiter.sources.lock().unwrap().is_empty());

        held.pop();
        let begun = Instant::now();
        while !server.responds() {
            assert!(begun.elapsed() < TIMEOUT, "a returned permit is used again");
        }
        drop(server.runtime);
    }

    #[test]
    fn rejects_oversized_request_headers() {
        let server = TestServer::start(PortBounds::default());
        let mut client = server.client();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n").unwrap();
        let line = [b"x-more: ".as_slice(), &[b'x'; 1_000], b"\r\n"].concat();
        let sent = (0..1_000).take_while(|_| client.write_all(&line).is_ok()).count();
        let mut answer = String::new();
        let _ = client.read_to_string(&mut answer);
        assert!(sent < 1_000 || answer.starts_with("HTTP/1.1 431"), "{sent}: {answer}");
        assert!(server.responds());
    }
}
