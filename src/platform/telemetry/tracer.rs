//! Exports spans to an OpenTelemetry collector: OTLP over HTTP, in batches, by a thread of its own.
//!
//! No request waits: where the collector does not keep up, spans are dropped and counted.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Uri};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tradewind_model::reports::span::{Span, TraceContext};

use super::clock::Clock;
use crate::http_client::client::{HttpClient, Options};
use crate::http_client::dialer::Dialer;
use crate::telemetry::otlp_proto::export_request;

/// Takes the spans of this process.
#[derive(Debug)]
pub struct Tracer {
    /// The share of the traces that are begun here and recorded, of 2^32.
    sampled: u64,
    messages: Sender<Message>,
    /// Spans that were dropped because the collector did not keep up.
    dropped: Arc<AtomicU64>,
    clock: Clock,
}

#[derive(Debug)]
enum Message {
    Spans(Vec<Span>),
    /// Answer when everything before is sent.
    Flush(std::sync::mpsc::SyncSender<()>),
}

/// Where traces go, and how many.
#[derive(Clone, Debug)]
pub struct TraceOptions {
    pub collector: Collector,
    /// Connects to the collector.
    pub dialer: Dialer,
    /// The share of the traces begun here that is recorded, from 0 to 1.
    pub ratio: f64,
}

/// The URL of a collector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collector(Uri);

impl Collector {
    /// `http://HOST:4318` or `https://HOST:4318`, or with the whole path.
    pub fn parse(url: &str) -> Result<Collector, String> {
        let uri: Uri = url.trim().parse().map_err(|_| "it is not a URL".to_owned())?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) =
            (uri.scheme_str(), uri.authority())
        else {
            return Err("write it such as http://127.0.0.1:4318".to_owned());
        };
        let path = if uri.path() == "/" { "/v1/traces" } else { uri.path() };
        let uri = Uri::builder().scheme(scheme).authority(authority.as_str()).path_and_query(path);
        uri.build().map(Collector).map_err(|error| error.to_string())
    }
}

impl Tracer {
    /// Starts the thread. `resource` names this program in each trace.
    pub fn start(
        options: &TraceOptions,
        resource: Vec<(&'static str, String)>,
        clock: Clock,
        dropped: Arc<AtomicU64>,
    ) -> std::io::Result<Arc<Tracer>> {
        let (messages, received) = mpsc::channel(WAITING);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client_options = Options { idle_connections: 1, ..Options::new(EXPORT_TIMEOUT) };
        let exporter = Exporter {
            collector: options.collector.0.clone(),
            client: HttpClient::new(options.dialer.clone(), client_options),
            resource,
            clock,
            last_warning: None,
        };
        std::thread::Builder::new()
            .name("traces".to_string())
            .spawn(move || runtime.block_on(exporter.run(received)))?;
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 2^32")]
        let sampled = (options.ratio.clamp(0.0, 1.0) * 2f64.powi(32)) as u64;
        Ok(Arc::new(Tracer { sampled, messages, dropped, clock }))
    }

    /// The context of a request with this `traceparent`: follows the sender's decision, and decides
    /// by chance where there is none. The parent is 0 in a new trace.
    pub fn begin(&self, received: Option<&[u8]>, random: u128) -> TraceContext {
        received.and_then(TraceContext::parse).unwrap_or(TraceContext {
            trace: random.max(1),
            parent: 0,
            // The low bits, as other programs may decide by the high ones.
            is_sampled: (random as u64 & u64::from(u32::MAX)) < self.sampled,
        })
    }

    /// Passes on the spans of a finished request.
    pub fn export(&self, spans: Vec<Span>) {
        let count = spans.len() as u64;
        if self.messages.try_send(Message::Spans(spans)).is_err() {
            self.dropped.fetch_add(count, Relaxed);
        }
    }

    /// The clock of the times in spans.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Waits until everything passed on so far is sent, or `FLUSH_TIMEOUT` is over.
    pub fn flush(&self) {
        let (done, sent) = sync_channel(1);
        if self.messages.try_send(Message::Flush(done)).is_ok() {
            let _ = sent.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

struct Exporter {
    collector: Uri,
    client: HttpClient,
    resource: Vec<(&'static str, String)>,
    clock: Clock,
    last_warning: Option<Instant>,
}

impl Exporter {
    /// Runs until there is no sender.
    async fn run(mut self, mut received: Receiver<Message>) {
        let mut batch: Vec<Span> = Vec::new();
        let mut due = None;
        loop {
            let wait = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due).await,
                    None => std::future::pending().await,
                }
            };
            let flushed = tokio::select! {
                message = received.recv() => match message {
                    Some(Message::Spans(spans)) => {
                        batch.extend(spans);
                        due.get_or_insert_with(|| tokio::time::Instant::now() + ROUND);
                        if batch.len() < BATCH {
                            continue;
                        }
                        None
                    }
                    Some(Message::Flush(done)) => Some(done),
                    None => return,
                },
                () = wait => None,
            };
            due = None;
            if !batch.is_empty() {
                self.send(&batch).await;
                batch.clear();
            }
            if let Some(done) = flushed {
                // The receiver may have stopped waiting.
                let _ = done.send(());
            }
        }
    }

    async fn send(&mut self, spans: &[Span]) {
        let body = export_request(&self.resource, spans, |at| self.clock.wall_nanos_at(at));
        let request = Request::post(self.collector.clone())
            .header(CONTENT_TYPE, "application/x-protobuf")
            .body(Bytes::from(body));
        let Ok(request) = request else { return };
        let why = match self.client.fetch(request, MAX_RESPONSE_BYTES).await {
            Ok(response) if response.status().is_success() => return,
            Ok(response) => format!("it responded {}", response.status()),
            Err(error) => error.to_string(),
        };
        let now = Instant::now();
        if self.last_warning.is_none_or(|last| now - last >= WARNING_INTERVAL) {
            self.last_warning = Some(now);
            tracing::warn!(
                collector = %self.collector, %why,
                "the collector does not take traces: --otlp needs its port for OTLP over HTTP \
                 (usually 4318), and a private CA needs --otlp-ca"
            );
        }
    }
}

/// Requests whose spans wait to be sent.
const WAITING: usize = 4_096;
/// Spans in one request to the collector.
const BATCH: usize = 512;
/// The longest time until a span is sent.
const ROUND: Duration = Duration::from_secs(1);
/// For the response of the collector.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 64 << 10;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_is_an_http_or_https_url() {
        let parsed = |url| Collector::parse(url).map(|collector| collector.0.to_string());
        assert_eq!(parsed("http://127.0.0.1:4318").unwrap(), "http://127.0.0.1:4318/v1/traces");
        assert_eq!(parsed(" http://otel:4318/x ").unwrap(), "http://otel:4318/x");
        assert_eq!(parsed("https://otel:4318").unwrap(), "https://otel:4318/v1/traces");
        for wrong in ["grpc://otel:4317", "otel:4318", "4318", ""] {
            assert!(parsed(wrong).is_err(), "{wrong}");
        }
    }
}
