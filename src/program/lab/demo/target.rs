//! A demo target: answers after about two milliseconds, plus a delay that can be set.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tradewind_client::failure::CommandFailure;
use tradewind_client::runtime::{Signals, run_control};
use tradewind_control::port::background;
use tradewind_platform::os;
use tradewind_telemetry::logs;

use crate::lab::ports::accept;

/// A demo target, which runs until the process ends.
#[derive(Clone)]
pub(super) struct DemoTarget {
    pub(super) address: SocketAddr,
    pub(super) region: String,
    /// The name that appears in the target's responses.
    name: String,
    /// Milliseconds added to every response.
    slowness: Arc<AtomicU64>,
    /// Whether the target refuses connections, as if its process had ended.
    is_cut: Arc<watch::Sender<bool>>,
}

impl DemoTarget {
    /// Starts a target. Its name defaults to its address.
    pub(super) async fn start(
        listen: SocketAddr,
        region: &str,
        name: Option<String>,
    ) -> Result<DemoTarget, CommandFailure> {
        let fail = |error: std::io::Error| {
            CommandFailure::failed(format!("a demo target failed to listen on {listen}: {error}"))
        };
        os::check_port_is_free(listen).map_err(fail)?;
        let listener = TcpListener::bind(listen).await.map_err(fail)?;
        let address = listener.local_addr().map_err(fail)?;

        let slowness = Arc::new(AtomicU64::new(0));
        let is_cut = Arc::new(watch::Sender::new(false));
        let name = name.unwrap_or_else(|| address.to_string());
        let target = DemoTarget { address, region: region.to_string(), name, slowness, is_cut };
        background::spawn(serve(listener, target.clone()));
        Ok(target)
    }

    pub(super) fn slow(&self, ms: u64) {
        self.slowness.store(ms, Relaxed);
    }

    pub(super) fn slowness(&self) -> u64 {
        self.slowness.load(Relaxed)
    }

    pub(super) fn cut(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

async fn serve(mut listener: TcpListener, target: DemoTarget) {
    let mut is_cut = target.is_cut.subscribe();
    loop {
        let accepted = tokio::select! {
            stream = accept(&listener) => Some(stream),
            _ = is_cut.wait_for(|cut| *cut) => None,
        };
        let Some(stream) = accepted else {
            drop(listener);
            listener = listen_again(target.address, &mut is_cut).await;
            continue;
        };

        let target = target.clone();
        let mut is_cut = is_cut.clone();
        background::spawn(async move {
            let service = service_fn(move |request| answer(target.clone(), request));
            let mut builder = http1::Builder::new();
            builder.timer(TokioTimer::new());
            // Serve until the target is cut. A connection error is ignored, because it affects only
            // that client.
            tokio::select! {
                _ = builder.serve_connection(TokioIo::new(stream), service) => {}
                _ = is_cut.wait_for(|cut| *cut) => {}
            }
        });
    }
}

/// Waits until the target is no longer cut, and takes its port back.
async fn listen_again(at: SocketAddr, is_cut: &mut watch::Receiver<bool>) -> TcpListener {
    // This cannot fail, because the sender lives as long as the target.
    let _ = is_cut.wait_for(|cut| !*cut).await;
    loop {
        match TcpListener::bind(at).await {
            Ok(listener) => return listener,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn answer(
    target: DemoTarget,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, !> {
    if request.uri().path() == "/readyz" {
        return Ok(Response::new(Full::new(Bytes::from_static(b"ready\n"))));
    }

    let added = target.slowness();
    tokio::time::sleep(Duration::from_millis(2 + added)).await;
    if request.uri().path() == "/catalog" {
        return Ok(json_response(&target, &catalog()));
    }
    if request.uri().path().starts_with("/news") {
        return Ok(news(&target));
    }
    let is_write = !request.method().is_safe() && request.uri().path().starts_with("/cart");
    if is_write && target.region != PRIMARY_REGION {
        return Ok(replay_to_primary());
    }

    let header = |name: &str| {
        let value = request.headers().get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or("-").to_string()
    };
    let body = serde_json::json!({
        "target": target.name,
        "region": target.region,
        "via": header("via"),
        "path": request.uri().path(),
    });
    Ok(json_response(&target, &body))
}

/// The only region whose targets accept writes to `/cart`.
const PRIMARY_REGION: &str = "fra";

fn replay_to_primary() -> Response<Full<Bytes>> {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::CONFLICT;
    response.headers_mut().insert("proxy-replay", HeaderValue::from_static("region=primary"));
    response
}

/// Builds a cacheable response. Each call produces a new edition number.
fn news(target: &DemoTarget) -> Response<Full<Bytes>> {
    static EDITIONS: AtomicU64 = AtomicU64::new(1);
    let edition = EDITIONS.fetch_add(1, Relaxed);
    let body = serde_json::json!({ "edition": edition, "region": target.region });
    let mut response = json_response(target, &body);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("max-age=600"));
    response.headers_mut().insert("cache-tag", HeaderValue::from_static("news"));
    response
}

/// A document that is large enough to be compressed.
fn catalog() -> serde_json::Value {
    let item = |id: u32| serde_json::json!({ "id": id, "name": format!("item {id}"), "stock": 7 });
    (1..=200).map(item).collect()
}

fn json_response(target: &DemoTarget, body: &serde_json::Value) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(format!("{body}\n"))));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Ok(name) = HeaderValue::from_bytes(target.name.as_bytes()) {
        headers.insert(TARGET_HEADER, name);
    }
    response
}

/// The response header with the name of the target.
pub(super) const TARGET_HEADER: &str = "x-demo-target";

/// Runs `tradewind demo target`.
pub(super) fn alone(
    listen: SocketAddr,
    region: &str,
    name: Option<String>,
) -> Result<(), CommandFailure> {
    logs::begin("info");
    run_control(async move {
        let mut signals = Signals::new()?;
        let target = DemoTarget::start(listen, region, name).await?;
        tracing::info!(address = %target.address, region, "the target is up");
        signals.ended().await;
        Ok(())
    })
}
