//! The load generator of the demo and the benchmarks. It runs operations in a closed or an open
//! loop, and includes a minimal HTTP/1.1 client.
//!
//! In an open loop, an operation starts when it is due, regardless of earlier operations. Its
//! latency is measured from that moment, so that a stalled server cannot hide its delays by slowing
//! the client down (coordinated omission).
//!
//! The client sends requests as raw bytes, and requires a `Content-Length` in responses.

use std::io;
use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use memchr::memmem;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, yield_now};
use tokio_rustls::TlsConnector;
use tradewind_model::lock::Locked;
use tradewind_platform::http_client::stream::IoStream;

pub(crate) type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// When operations start, how many there are, and how many at a time.
#[derive(Clone, Debug)]
pub(crate) struct LoadProfile {
    pub(crate) arrivals: Arrivals,
    /// The maximum number of concurrent operations. Further operations wait, even if they are due.
    pub(crate) connections: usize,
    /// The number of operations after which the load ends.
    pub(crate) requests: usize,
    /// The time after which the load ends, even if operations remain.
    pub(crate) lasting: Duration,
    /// The sequence number of the first operation.
    pub(crate) first: usize,
    /// Whether to busy-wait, so that operations start within microseconds of their due time.
    pub(crate) on_time: bool,
}

/// When operations are due.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arrivals {
    /// A closed loop: an operation starts as soon as another has ended.
    Closed,
    /// The given number of operations per second, evenly spaced.
    Even(f64),
    /// A Poisson process, with its average rate per second and its seed. The same seed yields the
    /// same times.
    Random(f64, u64),
    /// At most the given number of operations per second. The rate adapts to the responses, and
    /// missed operations are dropped.
    AtMost(f64),
}

/// The timing and the result of one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimedRequest {
    /// When the request was due, relative to the start of the load.
    pub(crate) due: Duration,
    /// The latency from the due time to the last byte. In a closed loop, a request is due when it
    /// is sent.
    pub(crate) ms: f64,
    pub(crate) good: bool,
}

/// The result of a measurement.
#[derive(Debug, Default)]
pub(crate) struct LoadResults {
    /// The samples, sorted by due time.
    pub(crate) samples: Vec<TimedRequest>,
    pub(crate) took: Duration,
}

impl Default for LoadProfile {
    fn default() -> LoadProfile {
        LoadProfile {
            arrivals: Arrivals::Closed,
            connections: 1,
            requests: usize::MAX,
            lasting: Duration::MAX,
            first: 0,
            on_time: false,
        }
    }
}

impl LoadProfile {
    /// Calls `act` for each operation, with its sequence number and its due time.
    pub(crate) async fn drive<F>(self, act: impl Fn(usize, Instant) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let connections = self.connections;
        let on_time = self.on_time;
        let schedule = LoadSchedule::new(self);
        let running = schedule.running.clone();
        let schedule = Arc::new(tokio::sync::Mutex::new(schedule));
        let act = Arc::new(act);

        // Start a worker for each concurrent operation. All take their work from one schedule.
        let mut workers = JoinSet::new();
        for _ in 0..connections {
            let schedule = schedule.clone();
            let act = act.clone();
            let running = running.clone();
            workers.spawn(async move {
                loop {
                    // The worker with the lock waits for the next due time, and the other workers
                    // wait for the lock.
                    let next = schedule.lock().await.next().await;
                    let Some((number, due)) = next else { return };
                    act(number, due).await;
                    running.fetch_sub(1, Relaxed);
                }
            });
        }

        // Wait until all workers have finished.
        while on_time && !workers.is_empty() {
            // Spin to keep the thread awake. If it slept, it would start operations late.
            while workers.try_join_next().is_some() {}
            yield_now().await;
        }
        while workers.join_next().await.is_some() {}
    }

    /// Sends requests, and records their latencies and results.
    pub(crate) async fn measure(self, clients: Arc<LoadClientPool>) -> LoadResults {
        self.time(move |number| {
            let clients = clients.clone();
            async move { clients.ask(number, |_| ()).await.is_ok() }
        })
        .await
    }

    /// Times operations, each of which gets its number and returns whether it succeeded.
    pub(crate) async fn time<F>(
        self,
        act: impl Fn(usize) -> F + Send + Sync + 'static,
    ) -> LoadResults
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let begun = Instant::now();
        let samples = Arc::new(Mutex::new(Vec::new()));
        let noted = samples.clone();

        self.drive(move |number, since| {
            let operation = act(number);
            let noted = noted.clone();
            async move {
                let good = operation.await;
                let ms = since.elapsed().as_secs_f64() * 1e3;
                let due = since.duration_since(begun);
                noted.locked().push(TimedRequest { due, ms, good });
            }
        })
        .await;

        let mut samples = std::mem::take(&mut *samples.locked());
        samples.sort_by_key(|sample| sample.due);
        LoadResults { samples, took: begun.elapsed() }
    }
}

impl LoadResults {
    /// The latencies of the good responses, in milliseconds and sorted.
    pub(crate) fn times(&self) -> Vec<f64> {
        let good = self.samples.iter().filter(|sample| sample.good);
        let mut times: Vec<f64> = good.map(|sample| sample.ms).collect();
        times.sort_by(f64::total_cmp);
        times
    }

    pub(crate) fn errors(&self) -> usize {
        self.samples.iter().filter(|sample| !sample.good).count()
    }

    /// Good responses per second.
    pub(crate) fn per_second(&self) -> f64 {
        (self.samples.len() - self.errors()) as f64 / self.took.as_secs_f64()
    }
}

/// The moments at which operations are due.
struct LoadSchedule {
    load: LoadProfile,
    rng: SmallRng,
    begun: Instant,
    number: usize,
    /// When the last operation was due, in seconds since the start.
    at: f64,
    running: Arc<AtomicUsize>,
    /// The current rate per second for `Arrivals::AtMost`.
    rate: f64,
    /// The amount by which each timely operation raises `rate`.
    growth: f64,
}

impl LoadSchedule {
    fn new(load: LoadProfile) -> LoadSchedule {
        let seed = if let Arrivals::Random(_, seed) = load.arrivals { seed } else { 0 };
        let rate = if let Arrivals::AtMost(most) = load.arrivals { most / 4.0 } else { 0.0 };
        let rng = SmallRng::seed_from_u64(seed);
        let begun = Instant::now();
        let running = Arc::default();
        LoadSchedule { load, rng, begun, number: 0, at: 0.0, running, rate, growth: 0.5 }
    }

    /// Waits until the next operation is due, and returns its number and due time. Returns `None`
    /// when the load has ended.
    async fn next(&mut self) -> Option<(usize, Instant)> {
        while matches!(self.load.arrivals, Arrivals::AtMost(_))
            && self.running.load(Relaxed) as f64 > 1.0 + self.rate * OVERLOAD_LATENCY_SECONDS
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        let due = self.due(self.begun.elapsed());
        if self.number >= self.load.requests || due >= self.load.lasting {
            return None;
        }

        let number = self.load.first + self.number;
        let due = self.begun + due;
        self.number += 1;
        self.running.fetch_add(1, Relaxed);

        while self.load.on_time && Instant::now() < due {
            yield_now().await;
        }
        if Instant::now() < due {
            tokio::time::sleep_until(due.into()).await;
        }
        Some((number, due))
    }

    fn due(&mut self, elapsed: Duration) -> Duration {
        self.at = match self.load.arrivals {
            Arrivals::Closed => return elapsed,
            Arrivals::Even(rate) => self.number as f64 / rate,
            // The gaps in a Poisson process are exponentially distributed.
            Arrivals::Random(rate, _) => self.at - (1.0 - self.rng.random::<f64>()).ln() / rate,
            Arrivals::AtMost(most) => {
                let now = elapsed.as_secs_f64();
                let next = self.at + 1.0 / self.rate;
                if now > next + MAX_LATENESS_SECONDS {
                    // The rate backs off, because too many requests were pending or the machine
                    // stalled.
                    self.rate = (self.rate * 0.7).max(1.0).min(most);
                    self.growth = 0.1;
                    now
                } else {
                    self.rate = (self.rate + self.growth).min(most);
                    next
                }
            }
        };
        Duration::from_secs_f64(self.at)
    }
}

/// The requests to send, and the criteria for a good response.
#[derive(Clone)]
pub(crate) struct RequestSet {
    /// The encoded requests, which are sent in turn. Never empty.
    pub(crate) sent: Arc<[Bytes]>,
    /// The body size that a good response must have. This catches a proxy that responds by itself
    /// instead of forwarding.
    pub(crate) expected: Option<usize>,
    /// Whether each request uses a new connection.
    pub(crate) fresh: bool,
    pub(crate) tls: Option<Tls>,
}

/// A client's TLS settings, and the server name.
pub(crate) type Tls = (TlsConnector, ServerName<'static>);

impl RequestSet {
    /// Creates `GET` requests over keep-alive connections.
    pub(crate) fn get(host: &str, path: &str, expected: Option<usize>) -> RequestSet {
        let sent = Arc::from([request("GET", path, host, "")]);
        RequestSet { sent, expected, fresh: false, tls: None }
    }
}

/// Encodes a complete HTTP/1.1 request.
pub(crate) fn request(method: &str, path: &str, host: &str, body: &str) -> Bytes {
    let length = match (method, body.len()) {
        ("GET", 0) => String::new(),
        (_, length) => format!("Content-Type: application/json\r\nContent-Length: {length}\r\n"),
    };
    format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n{length}\r\n{body}").into()
}

/// A pool of connections to one server. The most recently used connection is reused first.
pub(crate) struct LoadClientPool {
    at: Arc<str>,
    requests: RequestSet,
    idle: Mutex<Vec<LoadClient>>,
}

impl LoadClientPool {
    pub(crate) fn new(at: impl ToString, requests: &RequestSet) -> Arc<LoadClientPool> {
        let at = at.to_string().into();
        Arc::new(LoadClientPool { at, requests: requests.clone(), idle: Mutex::default() })
    }

    /// Sends the request with this sequence number. If the response is good, returns the result of
    /// `read`.
    pub(crate) async fn ask<T>(
        &self,
        number: usize,
        read: impl FnOnce(LoadResponse<'_>) -> T,
    ) -> Result<T, AnyError> {
        let RequestSet { sent, expected, fresh, tls } = &self.requests;
        let idle = self.idle.locked().pop();
        let mut client = idle.unwrap_or_else(|| LoadClient::new(self.at.clone(), tls.clone()));

        // Jump through the list of requests. Each is still sent equally often, but adjacent ones
        // are far apart in time, so that caches do not help.
        let request = &sent[number.wrapping_mul(STRIDE) % sent.len()];
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, client.exchange(request)).await;
        let answer = answer.map_err(|_| "no response")??;

        let length = answer.body.len();
        let result = if !(200..300).contains(&answer.status) {
            Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)).into())
        } else if expected.is_some_and(|expected| expected != length) {
            Err(format!("unexpected response length: {length} bytes").into())
        } else {
            Ok(read(answer))
        };

        if !fresh {
            self.idle.locked().push(client);
        }
        result
    }

    /// Opens connections and completes one request on each. They stay open until the result is
    /// dropped.
    pub(crate) async fn hold(&self, connections: usize) -> Result<Vec<LoadClient>, AnyError> {
        let mut held = Vec::with_capacity(connections);
        while held.len() < connections {
            self.ask(held.len(), |_| ()).await?;
            held.extend(self.idle.locked().pop());
        }
        Ok(held)
    }

    /// Repeats the first request until it gets a good response, and then closes the idle
    /// connections. Returns false on a timeout.
    pub(crate) async fn wait_until_answered(&self) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < STARTUP_TIMEOUT {
            if self.ask(0, |_| ()).await.is_ok() {
                self.idle.locked().clear();
                return true;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        false
    }
}

/// A client with one connection, opened on demand.
pub(crate) struct LoadClient {
    at: Arc<str>,
    tls: Option<Tls>,
    stream: Option<Box<dyn IoStream>>,
    received: Vec<u8>,
}

pub(crate) struct LoadResponse<'a> {
    pub(crate) status: u16,
    head: &'a str,
    pub(crate) body: &'a [u8],
}

impl LoadClient {
    pub(crate) fn new(at: impl Into<Arc<str>>, tls: Option<Tls>) -> LoadClient {
        LoadClient { at: at.into(), tls, stream: None, received: Vec::new() }
    }

    /// Whether the client has a connection that can take another request.
    pub(crate) async fn is_connected(&mut self) -> bool {
        match &mut self.stream {
            Some(stream) => is_quiet(stream).await,
            None => false,
        }
    }

    /// Sends a request and reads its response.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> io::Result<LoadResponse<'_>> {
        // Reuse the connection if it is still usable, or else open a new one.
        let mut kept = self.stream.take();
        if let Some(stream) = &mut kept
            && !is_quiet(stream).await
        {
            kept = None;
        }
        let mut stream = match kept {
            Some(stream) => stream,
            None => connect(&self.at, self.tls.as_ref()).await?,
        };

        stream.write_all(request).await?;
        stream.flush().await?;

        // Read the head.
        self.received.clear();
        let head = read_head(&mut stream, &mut self.received).await?;
        let text = str::from_utf8(&self.received[..head]).map_err(io::Error::other)?;
        let length = field(text, "content-length").and_then(|it| it.parse::<usize>().ok());
        let length = length.ok_or(io::ErrorKind::InvalidData)?;
        let closes = field(text, "connection").is_some_and(|it| it.eq_ignore_ascii_case("close"));

        // Read the body.
        self.received.reserve((head + length).saturating_sub(self.received.len()));
        while self.received.len() < head + length {
            if stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }

        // Keep the connection unless the server is closing it.
        self.stream = (!closes).then_some(stream);
        let (head, body) = self.received.split_at(head);
        let head = str::from_utf8(head).map_err(io::Error::other)?;
        let status = head.get(9..12).and_then(|status| status.parse().ok());
        Ok(LoadResponse { status: status.ok_or(io::ErrorKind::InvalidData)?, head, body })
    }
}

impl LoadResponse<'_> {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        field(self.head, name)
    }
}

/// Returns the value of the header `name` in a message head.
pub(crate) fn field<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(field, _)| field.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Reads until `into` contains a complete head, and returns the head's length. May read beyond the
/// head.
pub(crate) async fn read_head(
    from: &mut (impl AsyncRead + Unpin),
    into: &mut Vec<u8>,
) -> io::Result<usize> {
    loop {
        if let Some(end) = memmem::find(into, b"\r\n\r\n") {
            return Ok(end + 4);
        }
        into.reserve(4 << 10);
        if into.len() > 64 << 10 || from.read_buf(into).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

pub(crate) async fn connect(at: &str, tls: Option<&Tls>) -> io::Result<Box<dyn IoStream>> {
    let stream = TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    Ok(match tls {
        Some((tls, name)) => Box::new(tls.connect(name.clone(), stream).await?),
        None => Box::new(stream),
    })
}

/// Whether an idle connection is still open, and has received no unexpected data.
async fn is_quiet(stream: &mut Box<dyn IoStream>) -> bool {
    let mut byte = [0];
    let mut buffer = ReadBuf::new(&mut byte);
    std::future::poll_fn(|cx| {
        Poll::Ready(Pin::new(&mut *stream).poll_read(cx, &mut buffer).is_pending())
    })
    .await
}

pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a proxy may take to start. This is enough for an unoptimised build with 100,000 rules.
const STARTUP_TIMEOUT: Duration = Duration::from_mins(1);
/// How many seconds an operation may be late before it is considered missed. Timer jitter and the
/// pauses of a busy machine are shorter.
const MAX_LATENESS_SECONDS: f64 = 0.1;
/// The average latency, in seconds, above which the machine is considered too slow for its load.
const OVERLOAD_LATENCY_SECONDS: f64 = 0.25;
/// The step with which the client jumps through `RequestSet::sent`. It is a large prime, so every
/// request is visited whatever the length of the list.
const STRIDE: usize = 2_654_435_761;

#[cfg(test)]
mod tests {
    use super::*;

    fn moments(arrivals: Arrivals) -> Vec<Duration> {
        let mut schedule = LoadSchedule::new(LoadProfile { arrivals, ..LoadProfile::default() });
        let next = |number| {
            schedule.number = number;
            schedule.due(Duration::ZERO)
        };
        (0..10_000).map(next).collect()
    }

    #[test]
    fn load_schedule_matches_configured_rate() {
        let even = moments(Arrivals::Even(1_000.0));
        assert_eq!((even[0].as_millis(), even[9_999].as_millis()), (0, 9_999));
        let some = moments(Arrivals::Random(1_000.0, 1));
        assert!(some.is_sorted());
        // For a Poisson process, the standard deviation here is 1 %.
        assert!((9_500..10_500).contains(&some[9_999].as_millis()), "{:?}", some[9_999]);
        let together = some.windows(2).filter(|two| two[1] - two[0] < Duration::from_millis(1));
        assert!((6_000..6_600).contains(&together.count()));
        assert_eq!(some, moments(Arrivals::Random(1_000.0, 1)));
        assert_ne!(some, moments(Arrivals::Random(1_000.0, 2)));
    }

    #[test]
    fn load_generator_backs_off_instead_of_bursting_after_stall() {
        let mut schedule = LoadSchedule::new(LoadProfile {
            arrivals: Arrivals::AtMost(100.0),
            ..LoadProfile::default()
        });
        let mut now = Duration::ZERO;
        let mut sent = |lasting: u64, each: Duration| {
            let (end, mut count) = (now + Duration::from_secs(lasting), 0);
            while now < end {
                now = schedule.due(now).max(now + each);
                count += 1;
            }
            count
        };

        sent(10, Duration::ZERO);
        assert!((990..=1_010).contains(&sent(10, Duration::ZERO)));

        // The machine stalls once for 30 seconds.
        assert!(sent(30, Duration::from_secs(30)) == 1);
        assert!(sent(1, Duration::ZERO) <= 101, "nothing is made up for");

        // Each request takes 40 ms for a while, then the machine recovers.
        sent(60, Duration::from_millis(40));
        assert!(sent(1, Duration::ZERO) < 60);
        sent(60, Duration::ZERO);
        assert!((990..=1_010).contains(&sent(10, Duration::ZERO)));
    }

    #[tokio::test]
    async fn load_generator_paces_requests_and_counts_errors() {
        let origin = crate::lab::bench::origin::start(100).await.unwrap();
        for (expected, errors) in [(100, 0), (99, 500)] {
            let requests = RequestSet::get("any", "/", Some(expected));
            for on_time in [false, true] {
                let arrivals = Arrivals::Even(10_000.0);
                let load = LoadProfile {
                    arrivals,
                    connections: 4,
                    requests: 500,
                    on_time,
                    ..LoadProfile::default()
                };
                let outcome = load.measure(LoadClientPool::new(origin, &requests)).await;
                assert_eq!((outcome.samples.len(), outcome.errors()), (500, errors));
                assert!(outcome.took >= Duration::from_millis(49));
            }
        }
    }
}
