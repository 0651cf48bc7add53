//! Sends the probes of active health checks, and measures the round trip to targets without
//! traffic. Has a thread of its own, so that no request waits for a probe.
//!
//! A probe is a GET, a request of grpc.health.v1, or a TCP connection, always over a new
//! connection. A probe that takes longer than its timeout has failed. The address policy applies as
//! for requests. Probes are no latency samples, and connections that measure the round trip carry
//! no request. Checks of targets in other regions are handed to `report_poller`.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::RawFd;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use http::header::{ACCEPT, CONTENT_TYPE, HOST, TE, USER_AGENT};
use http::{HeaderMap, Method, Request, StatusCode};
use rand::RngExt;
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::timeout;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Probe;
use tradewind_platform::telemetry::clock::Clock;

use crate::routes::checks::Check;
use crate::routes::grpc_health;
use crate::routes::probe_failure::ProbeFailure;
use crate::routes::relay_routes::RelayRoutes;
use crate::routes::report_poller::ReportPoller;
use crate::routes::table::RoutesState;
use crate::transport::body::{Progress, RequestBody};
use crate::transport::failure::Failure;
use crate::transport::header_presence::HeaderPresence;
use crate::upstream::dial::{Dialer, Distance};
use crate::upstream::endpoint::Endpoint;
use crate::upstream::http1::request;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::http2;
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::pool::{Lease, Pool};
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::{AddressPolicy, Resolver};
use crate::upstream::tls::TargetTls;

/// The prober's configuration.
pub struct Prober {
    pub routes: Arc<Mutex<RoutesState>>,
    pub policy: Arc<AddressPolicy>,
    pub distance: Option<Distance>,
    pub target_tls: Arc<TargetTls>,
    pub clock: Clock,
    pub relaying: Relaying,
}

impl Prober {
    /// Starts the thread, which ends when `last_served` closes: after the last request.
    pub fn start(self, last_served: watch::Receiver<()>) -> std::io::Result<()> {
        let thread = std::thread::Builder::new().name("prober".to_string());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        thread.spawn(move || {
            let local = LocalSet::new();
            local.block_on(&runtime, self.run(last_served));
        })?;
        Ok(())
    }

    async fn run(self, mut last_served: watch::Receiver<()>) {
        let dialer = Dialer {
            resolver: Resolver::new(self.policy),
            distance: self.distance,
            tls: self.target_tls,
            // The prober may use the descriptors that are reserved for the control side.
            descriptors: RawFd::MAX,
            room: Arc::default(),
            clock: self.clock,
            relaying: self.relaying.clone(),
        };
        let pool = Pool::new(dialer, IdleBudget::unlimited());
        tokio::task::spawn_local(pool.clone().keep());
        tokio::task::spawn_local(measure_unvisited(self.routes.clone(), pool.clone(), self.clock));
        let routes = || self.routes.locked();
        let added = routes().checks_added();
        let relay_routes = routes().relay_routes();
        if let Some(relay_routes) = relay_routes.clone() {
            tokio::task::spawn_local(sweep_relay_routes(relay_routes));
        }
        let mut poller = ReportPoller::new(pool.clone(), self.relaying.clone(), self.clock);
        loop {
            let new = routes().new_checks();
            for check in new.iter().filter_map(Weak::upgrade) {
                if let Some(region) = self.relaying.elsewhere(&check.endpoint.address) {
                    poller.follow(region, &check);
                } else {
                    let (check, pool) = (Arc::downgrade(&check), pool.clone());
                    let probing = run_check(check, pool, self.clock, relay_routes.clone());
                    tokio::task::spawn_local(probing);
                }
            }
            tokio::select! {
                () = added.notified() => {}
                _ = last_served.changed() => return,
            }
        }
    }
}

/// Drops the replaced versions of rules, and the failing checks, that a relay no longer needs.
async fn sweep_relay_routes(relay_routes: Arc<RelayRoutes>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        relay_routes.expire(Instant::now());
        relay_routes.failing.prune();
    }
}

/// Measures targets without recent traffic, periodically.
async fn measure_unvisited(routes: Arc<Mutex<RoutesState>>, pool: Rc<Pool>, clock: Clock) {
    loop {
        tokio::time::sleep(MEASURE_INTERVAL).await;
        visit(&routes, &pool, clock.now()).await;
    }
}

/// Measures the round trip to targets without recent traffic. The network's part of a latency
/// estimate does not decay, so a target that has become nearer would not be used again. A
/// connection shows it without risk for a request.
pub(crate) async fn visit(routes: &Mutex<RoutesState>, pool: &Rc<Pool>, now: Moment) {
    let unvisited = routes.locked().unvisited(MEASURED_MAX, now);
    let mut visiting = JoinSet::new();
    for known in unvisited {
        let pool = pool.clone();
        visiting.spawn_local(async move {
            // Without a connection the estimate stays as it is.
            if let Ok(Ok(rtt)) = timeout(CONNECT_TIMEOUT, pool.reach(&known.endpoint, None)).await {
                known.cell.observe_connect(rtt, now);
            }
        });
    }
    visiting.join_all().await;
}

/// Sends the probes of a check for as long as an active rule uses it.
async fn run_check(
    check: Weak<Check>,
    pool: Rc<Pool>,
    clock: Clock,
    relay_routes: Option<Arc<RelayRoutes>>,
) {
    let report = |check: &Arc<Check>| {
        if let Some(relay_routes) = &relay_routes {
            relay_routes.failing.note(check);
        }
    };
    while let Some(held) = check.upgrade() {
        // An edited check may be down before its first probe.
        report(&held);
        let probed = probe(&held, &pool, clock).await;
        // A probe that this node could not send is no result.
        let changed = probed.filter(|healthy| held.record(*healthy));
        if probed == Some(true) {
            held.passed(changed.is_some(), clock.now());
        }
        if let Some(healthy) = changed {
            report(&held);
            let (url, check) = (&held.endpoint.address, &held.health.probe);
            if healthy {
                tracing::info!(%url, %check, "the target passes its health check");
            } else {
                let reason = held.failure().map(tracing::field::display);
                tracing::warn!(%url, %check, reason, "the target fails its health check");
            }
        }
        // Jitter, so that probes that began together are spread over time.
        let next = held.health.interval.mul_f64(rand::rng().random_range(0.9..1.1));
        drop(held);
        tokio::time::sleep(next).await;
    }
}

/// Probes each address of the target. The target is healthy if one of them is; `None` where this node
/// lacks the resources for a probe.
async fn probe(check: &Arc<Check>, pool: &Rc<Pool>, clock: Clock) -> Option<bool> {
    let longest = check.health.timeout;
    let found = match timeout(longest, pool.addresses(&check.endpoint)).await {
        Ok(Ok(found)) => found,
        Ok(Err(failure)) => return is_healthy(check, Err(failure.into())),
        Err(_) => return is_healthy(check, Err(Failure::NameUnknown.into())),
    };
    let mut probes = JoinSet::new();
    for &address in &found {
        let (check, pool) = (check.clone(), pool.clone());
        probes.spawn_local(async move {
            let probed = timeout(longest, probe_address(&check, address, &pool, clock)).await;
            let probed = probed.unwrap_or(Err(ProbeFailure::TimedOut(longest)));
            Some((address.ip(), is_healthy(&check, probed)?))
        });
    }
    let results: Vec<(IpAddr, bool)> = probes.join_all().await.into_iter().flatten().collect();
    let of_several = if found.len() > 1 { &results[..] } else { &[] };
    for (ip, healthy) in check.record_addresses(of_several) {
        let (url, check) = (&check.endpoint.address, &check.health.probe);
        if healthy {
            tracing::info!(%url, %ip, %check, "an address of the target passes its health check");
        } else {
            tracing::warn!(%url, %ip, %check, "an address of the target fails its health check");
        }
    }
    let healthy = results.iter().any(|(_, healthy)| *healthy);
    (healthy || results.len() == found.len()).then_some(healthy)
}

/// Notes the reason of a failure at the check.
fn is_healthy(check: &Check, probed: Result<(), ProbeFailure>) -> Option<bool> {
    match probed {
        Ok(()) => Some(true),
        Err(ProbeFailure::NoResponse(Failure::Overloaded)) => None,
        Err(failure) => {
            *check.last_failure.locked() = Some(failure);
            Some(false)
        }
    }
}

/// Probes one address.
async fn probe_address(
    check: &Check,
    address: SocketAddr,
    pool: &Rc<Pool>,
    clock: Clock,
) -> Result<(), ProbeFailure> {
    let endpoint = &check.endpoint;
    let progress = Progress::new(clock, Instant::now().into());
    match &check.health.probe {
        Probe::Tcp => Ok(pool.reach(endpoint, Some(address)).await.map(drop)?),
        Probe::Http(path) => {
            let request = request(check, Method::GET, path).header(ACCEPT, "*/*");
            let request = request.body(RequestBody::empty(&progress));
            let (status, _) = send(endpoint, address, request, pool).await?;
            if (200..400).contains(&status.as_u16()) {
                Ok(())
            } else {
                Err(ProbeFailure::Status(status))
            }
        }
        Probe::Grpc(service) => {
            let body = grpc_health::question(service);
            let request = request(check, Method::POST, grpc_health::METHOD)
                .header(CONTENT_TYPE, "application/grpc")
                .header(TE, "trailers")
                .body(RequestBody::own(body, &progress));
            let (status, lease) = send(endpoint, address, request, pool).await?;
            if status != StatusCode::OK {
                return Err(ProbeFailure::Status(status));
            }
            if is_serving(lease).await == Some(true) {
                Ok(())
            } else {
                Err(ProbeFailure::NotServing)
            }
        }
    }
}

fn request(check: &Check, method: Method, path: &str) -> http::request::Builder {
    let agent = concat!("tradewind/", env!("CARGO_PKG_VERSION"), " (health check)");
    let authority = check.health.host.clone().unwrap_or_else(|| check.endpoint.authority());
    Request::builder().method(method).uri(path).header(HOST, authority).header(USER_AGENT, agent)
}

/// Sends a request; returns the response's status, and its body with the lease. An invalid request
/// is an internal error, since rules are validated.
async fn send(
    endpoint: &Endpoint,
    address: SocketAddr,
    request: http::Result<Request<RequestBody>>,
    pool: &Rc<Pool>,
) -> Result<(StatusCode, Lease), Failure> {
    let mut request = request.map_err(|_| Failure::Internal)?;
    let mut lease = pool.open_apart(endpoint, address).await?;
    if lease.is_http2() {
        // The request sets TE itself.
        http2::rewrite(&mut request, &HeaderMap::new(), endpoint.address.scheme);
        lease.begin_http2(request);
    } else {
        let (parts, body) = request.into_parts();
        let announced = BodyFraming::of(&body, &parts.headers, HeaderPresence::of(&parts.headers));
        let head = |out: &mut Vec<u8>| {
            request::line(&parts.method, &parts.uri, out);
            request::fields(&parts.headers, out);
        };
        lease.begin_http1(head, false, announced, body);
    }
    let response = poll_fn(|cx| lease.poll_head(cx)).await;
    let response = response.map_err(|_| Failure::ConnectionEnded)?;
    Ok((response.status(), lease))
}

/// Whether a gRPC response is successful and reports SERVING; `None` where it is incomplete.
async fn is_serving(mut lease: Lease) -> Option<bool> {
    let (mut message, mut trailers) = (Vec::new(), HeaderMap::new());
    while let Some(frame) = poll_fn(|cx| lease.poll_frame(cx)).await {
        match frame.ok()?.into_data() {
            Ok(data) if message.len() + data.len() > grpc_health::MOST_BYTES => return None,
            Ok(data) => message.extend_from_slice(&data),
            Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
        }
    }
    let ok = trailers.get("grpc-status").is_some_and(|status| status == "0");
    Some(ok && grpc_health::is_serving(&message))
}

/// Time between two sweeps of a relay's routes.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Time between measurements of targets without traffic.
const MEASURE_INTERVAL: Duration = Duration::from_secs(30);
/// Targets per measurement.
const MEASURED_MAX: usize = 256;
/// How long connecting may take for a measurement.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
