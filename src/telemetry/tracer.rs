//! Samples traces, and passes their spans to `otlp` in batches, on a dedicated thread.
//!
//! Requests never wait: if the collector does not keep up, spans are dropped and counted.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::{Instant, timeout_at};
use tradewind_model::reports::span::{Span, TraceContext};
use tradewind_platform::http_client::dialer::HttpDialer;

use super::clock::Clock;
use super::otlp::{Collector, Exporter};

/// Samples traces and exports the spans of this process.
#[derive(Debug)]
pub struct Tracer {
    /// The sampling ratio for traces that begin here, multiplied by 2^32.
    sampled: u64,
    messages: Sender<TracerMessage>,
    /// The number of spans that were dropped because the collector did not accept them.
    dropped: Arc<AtomicU64>,
    clock: Clock,
}

#[derive(Debug)]
enum TracerMessage {
    Spans(Vec<Span>),
    /// Requests a reply once all earlier spans are sent.
    Flush(std::sync::mpsc::SyncSender<()>),
}

/// The collector and the sampling ratio for traces.
#[derive(Clone, Debug)]
pub struct TraceOptions {
    pub collector: Collector,
    pub dialer: HttpDialer,
    /// The sampling ratio for traces that begin here, from 0 to 1.
    pub ratio: f64,
}

impl Tracer {
    /// Starts the export thread. `resource` identifies this program in each trace.
    pub fn start(
        options: &TraceOptions,
        resource: Vec<(&'static str, String)>,
        clock: Clock,
        dropped: Arc<AtomicU64>,
    ) -> std::io::Result<Arc<Tracer>> {
        let (messages, received) = mpsc::channel(WAITING);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let exporter = Exporter::new(&options.collector, options.dialer.clone(), resource, clock)?;
        let running = run(exporter, received, dropped.clone());
        std::thread::Builder::new()
            .name("traces".to_string())
            .spawn(move || runtime.block_on(running))?;

        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 2^32")]
        let sampled = (options.ratio.clamp(0.0, 1.0) * 2f64.powi(32)) as u64;
        Ok(Arc::new(Tracer { sampled, messages, dropped, clock }))
    }

    /// Returns the trace context for a request with the `received` `traceparent` header.
    ///
    /// The sender's sampling decision is followed. Without a valid header, a new trace begins,
    /// which has parent 0 and is sampled at random.
    pub fn begin(&self, received: Option<&[u8]>, random: u128) -> TraceContext {
        received.and_then(TraceContext::parse).unwrap_or(TraceContext {
            trace: random.max(1),
            parent: 0,
            // Sampling uses the id's low bits, because other programs may sample by the high bits.
            is_sampled: (random as u64 & u64::from(u32::MAX)) < self.sampled,
        })
    }

    /// Queues the spans of a finished request for export.
    pub fn export(&self, spans: Vec<Span>) {
        let count = spans.len() as u64;
        if self.messages.try_send(TracerMessage::Spans(spans)).is_err() {
            self.dropped.fetch_add(count, Relaxed);
        }
    }

    /// The clock of the times in spans.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// Waits until all queued spans are sent, but at most `FLUSH_TIMEOUT`.
    pub fn flush(&self) {
        let (done, sent) = sync_channel(1);
        if self.messages.try_send(TracerMessage::Flush(done)).is_ok() {
            let _ = sent.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

/// Sends the spans in batches, until all senders have been dropped.
async fn run(
    mut exporter: Exporter,
    mut received: Receiver<TracerMessage>,
    dropped: Arc<AtomicU64>,
) {
    while let Some(mut message) = received.recv().await {
        // Collect spans until the batch is full, its time is up, or a flush is requested.
        let mut batch = Vec::new();
        let due = Instant::now() + ROUND;

        let flushed = loop {
            match message {
                TracerMessage::Spans(spans) => batch.extend(spans),
                TracerMessage::Flush(done) => break Some(done),
            }
            if batch.len() >= BATCH {
                break None;
            }
            let Ok(Some(next)) = timeout_at(due, received.recv()).await else { break None };
            message = next;
        };

        // Send the batch, and then confirm the flush.
        let count = batch.len() as u64;
        if count > 0 {
            let is_accepted = exporter.send(batch).await;
            if !is_accepted {
                dropped.fetch_add(count, Relaxed);
            }
        }

        if let Some(done) = flushed {
            // The receiver may have stopped waiting.
            let _ = done.send(());
        }
    }
}

/// The maximum number of requests whose spans wait to be sent.
const WAITING: usize = 4_096;
/// The number of spans at which a batch is sent to the collector.
const BATCH: usize = 512;
/// How long a batch collects spans, unless it fills up earlier.
const ROUND: Duration = Duration::from_secs(1);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
