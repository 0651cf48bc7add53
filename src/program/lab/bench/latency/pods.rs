//! Eight pods of a web application, next to the proxy. Each has workers and a queue.
//!
//! Like most applications, a pod finishes a request that the proxy has cancelled.

use std::net::SocketAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use http::header::CONTENT_LENGTH;
use http::{Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tradewind_control::port::background;
use tradewind_model::lock::Locked;

use super::scenario::Scenario;
use super::targets::RESPONSE_BYTES;
use crate::lab::load::AnyError;
use crate::lab::ports::accept;

/// The state that the pods behind one proxy share.
pub(super) struct Application {
    scenario: Scenario,
    rng: Mutex<SmallRng>,
    /// The end of the warm-up. No fault is injected before this time.
    pub(super) measured_from: OnceLock<Instant>,
    /// The number of requests since the warm-up, excluding health checks.
    pub(super) received: AtomicUsize,
}

struct Pod {
    application: Arc<Application>,
    number: u32,
    workers: Semaphore,
}

type Page = StreamBody<ReceiverStream<Result<Frame<Bytes>, !>>>;

/// Starts the pods, which end with this process.
pub(super) async fn start(
    scenario: Scenario,
    workers: usize,
    seed: u64,
) -> Result<(Arc<Application>, Vec<SocketAddr>), AnyError> {
    let application = Arc::new(Application {
        scenario,
        rng: Mutex::new(SmallRng::seed_from_u64(!seed)),
        measured_from: OnceLock::new(),
        received: AtomicUsize::new(0),
    });

    let mut addresses = Vec::new();
    for number in 0..PODS {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        addresses.push(listener.local_addr()?);
        let pod =
            Pod { application: application.clone(), number, workers: Semaphore::new(workers) };
        background::spawn(Arc::new(pod).listen(listener));
    }

    Ok((application, addresses))
}

impl Application {
    fn measured_for(&self) -> Option<Duration> {
        Instant::now().checked_duration_since(*self.measured_from.get()?)
    }

    fn is_in(&self, scenario: Scenario) -> bool {
        self.scenario == scenario && self.measured_for().is_some()
    }

    fn page_time(&self) -> Duration {
        let rng = &mut *self.rng.locked();
        let usual = Duration::from_millis(rng.random_range(PAGE_MS));
        if self.is_in(Scenario::Slowdown) {
            usual * SLOWDOWN
        } else if self.is_in(Scenario::Stragglers) && rng.random_bool(STRAGGLER_SHARE) {
            usual + STRAGGLER_DELAY
        } else {
            usual
        }
    }
}

impl Pod {
    async fn listen(self: Arc<Self>, listener: TcpListener) {
        loop {
            let stream = TokioIo::new(accept(&listener).await);
            let pod = self.clone();
            let service = service_fn(move |request| pod.clone().respond(request));
            background::spawn(http1::Builder::new().serve_connection(stream, service));
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Page>, AnyError> {
        let application = self.application.clone();
        let (tx, rx) = mpsc::channel(1);
        let mut response = Response::new(StreamBody::new(ReceiverStream::new(rx)));
        response.headers_mut().insert(CONTENT_LENGTH, RESPONSE_BYTES.into());

        let path = request.uri().path();
        if path != "/health" && application.measured_for().is_some() {
            application.received.fetch_add(1, Relaxed);
        }

        // Decide how long the request occupies a worker.
        let work = match path {
            "/health" => None,
            REPORT_PATH => Some(REPORT_TIME),
            _ if self.number == 0 && application.is_in(Scenario::Errors) => {
                *response.status_mut() = StatusCode::NOT_FOUND;
                None
            }
            _ => Some(application.page_time()),
        };

        // Work in a separate task, which continues even if the proxy cancels the request.
        let working = background::spawn(async move {
            self.pause().await;
            if let Some(time) = work {
                let _worker = self.workers.acquire().await;
                sleep(time).await;
                self.pause().await;
            }

            // Ignore an error, because the proxy may have disconnected.
            let _ = tx.try_send(Ok(Frame::data(Bytes::from_static(&[b'x'; RESPONSE_BYTES]))));
        });

        // In the scenario `Streams`, send the headers before the work is done.
        if application.scenario != Scenario::Streams {
            working.await?;
        }
        Ok(response)
    }

    /// In the scenario `Pauses`, waits until this pod's current pause is over. The pods pause in
    /// turn.
    async fn pause(&self) {
        if self.application.scenario == Scenario::Pauses
            && let Some(elapsed) = self.application.measured_for()
        {
            let shifted = elapsed + PAUSE_INTERVAL / PODS * self.number;
            let phase = shifted.as_secs_f64() % PAUSE_INTERVAL.as_secs_f64();
            sleep(PAUSE.saturating_sub(Duration::from_secs_f64(phase))).await;
        }
    }
}

pub(super) const PODS: u32 = 8;
pub(super) const PAGE_MS: std::ops::Range<u64> = 100..150;
pub(super) const REPORT_PATH: &str = "/report";
const REPORT_TIME: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(1_200);
const PAUSE_INTERVAL: Duration = Duration::from_secs(20);
const STRAGGLER_SHARE: f64 = 0.02;
const STRAGGLER_DELAY: Duration = Duration::from_secs(2);
const SLOWDOWN: u32 = 4;
