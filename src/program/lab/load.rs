//! The load generator of the demo and of all benchmarks: operations in a closed or an open loop,
//! and the HTTP/1.1 requests that most of them are.
//!
//! In an open loop an operation starts when it is due, whatever became of those before it, and its
//! time counts from then (no coordinated omission). The client speaks as much HTTP/1.1 as it needs:
//! requests are bytes, and responses have a `Content-Length`.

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
use tradewind_platform::http_client::stream::Stream;

/// Why something that is measured, or measures, does not work.
pub(crate) type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// When operations start, how many there are, and how many at a time.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) arrivals: Arrivals,
    /// At a time; what is due beyond that waits.
    pub(crate) connections: usize,
    /// Ends after so many, and after so long.
    pub(crate) requests: usize,
    pub(crate) lasting: Duration,
    /// The number of the first.
    pub(crate) first: usize,
    /// Starts them within microseconds of when they are due, and keeps its thread busy for that.
    pub(crate) on_time: bool,
}

/// When operations are due.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Arrivals {
    /// Each as soon as another one has ended: a closed loop.
    Closed,
    /// So many a second, at equal distances.
    Even(f64),
    /// So many a second on average, each whenever it likes (a Poisson process); the same moments
    /// for the same seed.
    Random(f64, u64),
    /// At most so many a second, and no more than are answered: those missed are dropped.
    AtMost(f64),
}

/// One request and what became of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// From the beginning.
    pub(crate) due: Duration,
    /// From then, or from when it was sent in a closed loop, to the last byte.
    pub(crate) ms: f64,
    pub(crate) good: bool,
}

/// The result of a measurement.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// In the order in which they were due.
    pub(crate) samples: Vec<Sample>,
    pub(crate) took: Duration,
}

impl Default for Load {
    fn default() -> Load {
        Load {
            arrivals: Arrivals::Closed,
            connections: 1,
            requests: usize::MAX,
            lasting: Duration::MAX,
            first: 0,
            on_time: false,
        }
    }
}

impl Load {
    /// Does something each time; it gets the number, and the moment from which it counts.
    pub(crate) async fn drive<F>(self, act: impl Fn(usize, Instant) -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (connections, on_time) = (self.connections, self.on_time);
        let schedule = Schedule::new(self);
        let running = schedule.running.clone();
        let (schedule, act) = (Arc::new(tokio::sync::Mutex::new(schedule)), Arc::new(act));
        let mut workers = JoinSet::new();
        for _ in 0..connections {
            let (schedule, act, running) = (schedule.clone(), act.clone(), running.clone());
            workers.spawn(async move {
                loop {
                    // One of them waits for the next moment, the others for their turn.
                    let next = schedule.lock().await.next().await;
                    let Some((number, due)) = next else { return };
                    act(number, due).await;
                    running.fetch_sub(1, Relaxed);
                }
            });
        }
        while on_time && !workers.is_empty() {
            // A thread that sleeps is woken late.
            while workers.try_join_next().is_some() {}
            yield_now().await;
        }
        while workers.join_next().await.is_some() {}
    }

    /// Sends requests, and notes what became of them.
    pub(crate) async fn measure(self, clients: Arc<Clients>) -> Outcome {
        self.time(move |number| {
            let clients = clients.clone();
            async move { clients.ask(number, |_| ()).await.is_ok() }
        })
        .await
    }

    /// Times operations, each of which gets its number and returns whether it succeeded.
    pub(crate) async fn time<F>(self, act: impl Fn(usize) -> F + Send + Sync + 'static) -> Outcome
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let (begun, samples) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
        let noted = samples.clone();
        self.drive(move |number, since| {
            let (operation, noted) = (act(number), noted.clone());
            async move {
                let good = operation.await;
                let ms = since.elapsed().as_secs_f64() * 1e3;
                let due = since.duration_since(begun);
                noted.locked().push(Sample { due, ms, good });
            }
        })
        .await;
        let mut samples = std::mem::take(&mut *samples.locked());
        samples.sort_by_key(|sample| sample.due);
        Outcome { samples, took: begun.elapsed() }
    }
}

impl Outcome {
    /// Milliseconds that good answers took, sorted.
    pub(crate) fn times(&self) -> Vec<f64> {
        let good = self.samples.iter().filter(|sample| sample.good);
        let mut times: Vec<f64> = good.map(|sample| sample.ms).collect();
        times.sort_by(f64::total_cmp);
        times
    }

    pub(crate) fn errors(&self) -> usize {
        self.samples.iter().filter(|sample| !sample.good).count()
    }

    /// Good answers a second.
    pub(crate) fn per_second(&self) -> f64 {
        (self.samples.len() - self.errors()) as f64 / self.took.as_secs_f64()
    }
}

/// The moments at which operations are due.
struct Schedule {
    load: Load,
    rng: SmallRng,
    begun: Instant,
    number: usize,
    /// When the last one was due, in seconds from the beginning.
    at: f64,
    running: Arc<AtomicUsize>,
    /// What is sent a second where the machine decides, and by how much each answer raises that.
    rate: f64,
    growth: f64,
}

impl Schedule {
    fn new(load: Load) -> Schedule {
        let seed = if let Arrivals::Random(_, seed) = load.arrivals { seed } else { 0 };
        let rate = if let Arrivals::AtMost(most) = load.arrivals { most / 4.0 } else { 0.0 };
        let rng = SmallRng::seed_from_u64(seed);
        let (begun, running) = (Instant::now(), Arc::default());
        Schedule { load, rng, begun, number: 0, at: 0.0, running, rate, growth: 0.5 }
    }

    /// The next one when it is due; none at the end.
    async fn next(&mut self) -> Option<(usize, Instant)> {
        while matches!(self.load.arrivals, Arrivals::AtMost(_))
            && self.running.load(Relaxed) as f64 > 1.0 + self.rate * SLOW
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let due = self.due(self.begun.elapsed());
        if self.number >= self.load.requests || due >= self.load.lasting {
            return None;
        }
        let (number, due) = (self.load.first + self.number, self.begun + due);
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
            // Distances of a Poisson process are exponential.
            Arrivals::Random(rate, _) => self.at - (1.0 - self.rng.random::<f64>()).ln() / rate,
            Arrivals::AtMost(most) => {
                let (now, next) = (elapsed.as_secs_f64(), self.at + 1.0 / self.rate);
                if now > next + MISSED {
                    // Too many were waiting for answers, or the machine stood still.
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

/// Requests, and what a good answer is.
#[derive(Clone)]
pub(crate) struct Requests {
    /// As they are sent, by turns; never empty.
    pub(crate) sent: Arc<[Bytes]>,
    /// Bytes that an answer has to have: a proxy that answers by itself is quick and wrong.
    pub(crate) expected: Option<usize>,
    /// Whether each has a connection of its own.
    pub(crate) fresh: bool,
    pub(crate) tls: Option<Tls>,
}

/// How a client speaks TLS, and to whom.
pub(crate) type Tls = (TlsConnector, ServerName<'static>);

impl Requests {
    /// GETs over kept connections.
    pub(crate) fn get(host: &str, path: &str, expected: Option<usize>) -> Requests {
        let sent = Arc::from([request("GET", path, host, "")]);
        Requests { sent, expected, fresh: false, tls: None }
    }
}

/// A whole request.
pub(crate) fn request(method: &str, path: &str, host: &str, body: &str) -> Bytes {
    let length = match (method, body.len()) {
        ("GET", 0) => String::new(),
        (_, length) => format!("Content-Type: application/json\r\nContent-Length: {length}\r\n"),
    };
    format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n{length}\r\n{body}").into()
}

/// The clients of one server: the connection that was used last is used next.
pub(crate) struct Clients {
    at: Arc<str>,
    requests: Requests,
    idle: Mutex<Vec<Client>>,
}

impl Clients {
    pub(crate) fn new(at: impl ToString, requests: &Requests) -> Arc<Clients> {
        let at = at.to_string().into();
        Arc::new(Clients { at, requests: requests.clone(), idle: Mutex::default() })
    }

    /// Sends the request of this number, and reads something from its answer if that is good.
    pub(crate) async fn ask<T>(
        &self,
        number: usize,
        read: impl FnOnce(Answer<'_>) -> T,
    ) -> Result<T, AnyError> {
        let Requests { sent, expected, fresh, tls } = &self.requests;
        let idle = self.idle.locked().pop();
        let mut client = idle.unwrap_or_else(|| Client::new(self.at.clone(), tls.clone()));
        // All are sent equally often, neighbours far apart from each other in time: what was asked
        // for just now is of no help to what comes next.
        let request = &sent[number.wrapping_mul(STRIDE) % sent.len()];
        let answer = tokio::time::timeout(PATIENCE, client.exchange(request)).await;
        let answer = answer.map_err(|_| "no answer")??;
        let length = answer.body.len();
        let result = if !(200..300).contains(&answer.status) {
            Err(format!("{} {}", answer.status, String::from_utf8_lossy(answer.body)).into())
        } else if expected.is_some_and(|expected| expected != length) {
            Err(format!("an answer of {length} bytes").into())
        } else {
            Ok(read(answer))
        };
        if !fresh {
            self.idle.locked().push(client);
        }
        result
    }

    /// So many connections that have had an answer each; they stay as long as what is returned.
    pub(crate) async fn hold(&self, connections: usize) -> Result<Vec<Client>, AnyError> {
        let mut held = Vec::with_capacity(connections);
        while held.len() < connections {
            self.ask(held.len(), |_| ()).await?;
            held.extend(self.idle.locked().pop());
        }
        Ok(held)
    }

    /// Waits until there is a good answer to the first request, and begins anew.
    pub(crate) async fn wait_until_answered(&self) -> bool {
        let begun = Instant::now();
        while begun.elapsed() < STARTING {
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
pub(crate) struct Client {
    at: Arc<str>,
    tls: Option<Tls>,
    stream: Option<Box<dyn Stream>>,
    received: Vec<u8>,
}

/// A whole response.
pub(crate) struct Answer<'a> {
    pub(crate) status: u16,
    head: &'a str,
    pub(crate) body: &'a [u8],
}

impl Client {
    pub(crate) fn new(at: impl Into<Arc<str>>, tls: Option<Tls>) -> Client {
        Client { at: at.into(), tls, stream: None, received: Vec::new() }
    }

    /// Whether it has a connection that can take another request.
    pub(crate) async fn is_connected(&mut self) -> bool {
        match &mut self.stream {
            Some(stream) => is_quiet(stream).await,
            None => false,
        }
    }

    /// Sends a request and reads its response.
    pub(crate) async fn exchange(&mut self, request: &[u8]) -> io::Result<Answer<'_>> {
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
        self.received.clear();
        let head = read_head(&mut stream, &mut self.received).await?;
        let text = str::from_utf8(&self.received[..head]).map_err(io::Error::other)?;
        let length = field(text, "content-length").and_then(|it| it.parse::<usize>().ok());
        let length = length.ok_or(io::ErrorKind::InvalidData)?;
        let closes = field(text, "connection").is_some_and(|it| it.eq_ignore_ascii_case("close"));
        self.received.reserve((head + length).saturating_sub(self.received.len()));
        while self.received.len() < head + length {
            if stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.stream = Some(stream).filter(|_| !closes);
        let (head, body) = self.received.split_at(head);
        let head = str::from_utf8(head).map_err(io::Error::other)?;
        let status = head.get(9..12).and_then(|status| status.parse().ok());
        Ok(Answer { status: status.ok_or(io::ErrorKind::InvalidData)?, head, body })
    }
}

impl Answer<'_> {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        field(self.head, name)
    }
}

/// The value of a field.
pub(crate) fn field<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(field, _)| field.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Reads until a head has ended, maybe more; how long it is.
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

pub(crate) async fn connect(at: &str, tls: Option<&Tls>) -> io::Result<Box<dyn Stream>> {
    let stream = TcpStream::connect(at).await?;
    stream.set_nodelay(true)?;
    Ok(match tls {
        Some((tls, name)) => Box::new(tls.connect(name.clone(), stream).await?),
        None => Box::new(stream),
    })
}

/// Whether a kept connection is open, and nothing came that nobody asked for.
async fn is_quiet(stream: &mut Box<dyn Stream>) -> bool {
    let mut byte = [0];
    let mut buffer = ReadBuf::new(&mut byte);
    std::future::poll_fn(|cx| {
        Poll::Ready(Pin::new(&mut *stream).poll_read(cx, &mut buffer).is_pending())
    })
    .await
}

/// When a client gives up.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// The time in which a proxy starts, also an unoptimised build with 100,000 rules.
const STARTING: Duration = Duration::from_secs(60);
/// Seconds by which an operation may be late and not count as missed: timers and pauses of a busy
/// machine take less.
const MISSED: f64 = 0.1;
/// Seconds that answers take on average where the machine is too slow for its load.
const SLOW: f64 = 0.25;
/// A large prime: no multiple of how many different requests there are.
const STRIDE: usize = 2_654_435_761;

#[cfg(test)]
mod tests {
    use super::*;

    fn moments(arrivals: Arrivals) -> Vec<Duration> {
        let mut schedule = Schedule::new(Load { arrivals, ..Load::default() });
        let next = |number| {
            schedule.number = number;
            schedule.due(Duration::ZERO)
        };
        (0..10_000).map(next).collect()
    }

    #[test]
    fn requests_are_due_as_often_as_is_said() {
        let even = moments(Arrivals::Even(1_000.0));
        assert_eq!((even[0].as_millis(), even[9_999].as_millis()), (0, 9_999));
        let some = moments(Arrivals::Random(1_000.0, 1));
        assert!(some.is_sorted());
        // Of a Poisson process the deviation here is a hundredth.
        assert!((9_500..10_500).contains(&some[9_999].as_millis()), "{:?}", some[9_999]);
        let together = some.windows(2).filter(|two| two[1] - two[0] < Duration::from_millis(1));
        assert!((6_000..6_600).contains(&together.count()));
        assert_eq!(some, moments(Arrivals::Random(1_000.0, 1)));
        assert_ne!(some, moments(Arrivals::Random(1_000.0, 2)));
    }

    #[test]
    fn what_was_missed_is_dropped_and_the_rate_follows_the_machine() {
        let mut schedule =
            Schedule::new(Load { arrivals: Arrivals::AtMost(100.0), ..Load::default() });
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
        // The machine stands still for half a minute, once.
        assert!(sent(30, Duration::from_secs(30)) == 1);
        assert!(sent(1, Duration::ZERO) <= 101, "nothing is made up for");
        // It answers one each 40 ms, then as many as before.
        sent(60, Duration::from_millis(40));
        assert!(sent(1, Duration::ZERO) < 60);
        sent(60, Duration::ZERO);
        assert!((990..=1_010).contains(&sent(10, Duration::ZERO)));
    }

    #[tokio::test]
    async fn requests_are_answered_and_none_before_it_is_due() {
        let origin = crate::lab::bench::origin::start(100).await.unwrap();
        for (expected, errors) in [(100, 0), (99, 500)] {
            let requests = Requests::get("any", "/", Some(expected));
            for on_time in [false, true] {
                let arrivals = Arrivals::Even(10_000.0);
                let load =
                    Load { arrivals, connections: 4, requests: 500, on_time, ..Load::default() };
                let outcome = load.measure(Clients::new(origin, &requests)).await;
                assert_eq!((outcome.samples.len(), outcome.errors()), (500, errors));
                assert!(outcome.took >= Duration::from_millis(49));
            }
        }
    }
}
