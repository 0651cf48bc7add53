//! Eight simulated targets, each with a distance, a few servers, a queue and injectable faults.
//!
//! A target listens on two ports. One port delays all bytes in both directions, according to the
//! distance. The other port has no delay, and is for a proxy that simulates the distance itself.
//! The kernel accepts connections immediately on both. Requests wait for a server in order of
//! arrival.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tradewind_control::port::background;
use tradewind_model::lock::Locked;
use tradewind_platform::http_client::stream::IoStream;
use tradewind_platform::net::distance::Delayed;

use crate::lab::load::AnyError;
use crate::lab::ports::accept;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum InjectedFault {
    None,
    /// Every request takes longer by the given factor.
    Slow(f64),
    /// Some requests take much longer.
    Stalling,
    /// Every request gets an immediate 503.
    Failing,
    /// Requests are accepted, but not answered until the fault ends.
    Hanging,
    /// Connections are closed as soon as they are accepted.
    Dead,
}

/// A simulated target, which runs until the process ends.
#[derive(Clone)]
pub(super) struct SimulatedTarget {
    /// The address that delays traffic according to the distance.
    pub(super) far: SocketAddr,
    /// The address without a delay.
    pub(super) near: SocketAddr,
    state: Arc<State>,
}

struct State {
    servers: Semaphore,
    /// Whether some requests stand for the generation of a report, and take `REPORT_MS`.
    is_mixed: AtomicBool,
    rng: Mutex<SmallRng>,
    fault: watch::Sender<InjectedFault>,
    came: Mutex<Vec<Instant>>,
}

impl SimulatedTarget {
    /// Starts one target for each entry of `ROUND_TRIPS_MS`.
    pub(super) async fn all(seed: u64) -> Result<Vec<SimulatedTarget>, AnyError> {
        let mut targets = Vec::new();
        for (number, ms) in (0..).zip(ROUND_TRIPS_MS) {
            let state = Arc::new(State {
                servers: Semaphore::new(SERVERS),
                is_mixed: AtomicBool::new(false),
                rng: Mutex::new(SmallRng::seed_from_u64(seed.wrapping_mul(100) + number)),
                fault: watch::Sender::new(InjectedFault::None),
                came: Mutex::default(),
            });

            let mut addresses = [SocketAddr::from(([127, 0, 0, 1], 0)); 2];
            for (at, delay) in
                addresses.iter_mut().zip([Duration::from_millis(ms) / 2, Duration::ZERO])
            {
                let listener = TcpListener::bind(*at).await?;
                *at = listener.local_addr()?;
                background::spawn(listen(listener, state.clone(), delay));
            }

            let [far, near] = addresses;
            targets.push(SimulatedTarget { far, near, state });
        }
        Ok(targets)
    }

    /// Makes a share of the requests very slow, and adds enough servers that these cause no queue.
    pub(super) fn mix_durations(&self) {
        self.state.is_mixed.store(true, Relaxed);
        self.add_servers();
    }

    /// Adds enough servers that no request has to wait.
    pub(super) fn add_servers(&self) {
        self.state.servers.add_permits(MIXED_SERVERS - SERVERS);
    }

    pub(super) fn set(&self, fault: InjectedFault) {
        self.state.fault.send_replace(fault);
    }

    /// The arrival times of the requests, in seconds since `begun`.
    pub(super) fn arrival_times(&self, begun: Instant) -> Vec<f64> {
        let came = self.state.came.locked();
        let since = came.iter().filter_map(|at| at.checked_duration_since(begun));
        since.map(|since| since.as_secs_f64()).collect()
    }
}

async fn listen(listener: TcpListener, state: Arc<State>, one_way: Duration) {
    loop {
        let stream = accept(&listener).await;
        if *state.fault.borrow() == InjectedFault::Dead {
            continue;
        }

        let state = state.clone();
        let mut fault = state.fault.subscribe();
        background::spawn(async move {
            let service = service_fn(move |request| answer(state.clone(), request));
            let stream: Box<dyn IoStream> = match one_way {
                Duration::ZERO => Box::new(stream),
                one_way => Box::new(Delayed::new(stream, one_way)),
            };

            tokio::select! {
                // Connection errors are ignored, because the proxy may close at any time.
                _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service) => {}
                _ = fault.wait_for(|fault| *fault == InjectedFault::Dead) => {}
            }
        });
    }
}

async fn answer(state: Arc<State>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, !> {
    // Record the arrival, unless the request is a health check.
    let probed = request.uri().path() == "/health";
    if !probed {
        state.came.locked().push(Instant::now());
    }

    // Hang for as long as that fault lasts.
    let mut faults = state.fault.subscribe();
    // This cannot fail, because the sender lives as long as the target.
    let _ = faults.wait_for(|fault| *fault != InjectedFault::Hanging).await;

    let mut response = Response::new(Full::new(Bytes::from_static(&[b'x'; RESPONSE_BYTES])));
    if *faults.borrow() == InjectedFault::Failing {
        tokio::time::sleep(FAILURE_DELAY).await;
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    } else if !probed {
        // Queue for a server, and hold it for a random service time, or until the proxy
        // disconnects. The semaphore is never closed.
        let _server = state.servers.acquire().await;
        let slowness = match *faults.borrow() {
            InjectedFault::Slow(slowness) => slowness,
            InjectedFault::Stalling if state.rng.locked().random_bool(STALLING_SHARE) => {
                STALLING_SLOWNESS
            }
            _ => 1.0,
        };
        let ms = {
            let rng = &mut *state.rng.locked();
            let is_report = state.is_mixed.load(Relaxed) && rng.random_bool(REPORT_SHARE);
            if is_report { REPORT_MS } else { service_ms(rng) }
        };
        tokio::time::sleep(Duration::from_secs_f64(ms * slowness / 1e3)).await;
    }

    Ok(response)
}

/// Draws a service time from a log-normal distribution, which is typical of real services.
fn service_ms(rng: &mut SmallRng) -> f64 {
    // The values are in (0, 1], so their logarithm is finite.
    let [a, b] = [(); 2].map(|()| 1.0 - rng.random::<f64>());
    let normal = (-2.0 * a.ln()).sqrt() * (std::f64::consts::TAU * b).cos();
    MEDIAN_MS * (SIGMA * normal).exp()
}

/// Requests a second that all targets together can serve.
pub(super) fn capacity() -> f64 {
    let mean_ms = MEDIAN_MS * (SIGMA * SIGMA / 2.0).exp();
    (ROUND_TRIPS_MS.len() * SERVERS) as f64 * 1e3 / mean_ms
}

/// The round-trip times from the proxy to the targets. Two targets each are in the same building,
/// in the same city, on the same continent, and further away.
pub(super) const ROUND_TRIPS_MS: [u64; 8] = [2, 2, 10, 10, 35, 35, 80, 80];
/// The median service time.
pub(super) const MEDIAN_MS: f64 = 16.0;
/// The sigma of the log-normal service time. One request in a hundred takes five times the median.
const SIGMA: f64 = 0.7;
/// The number of requests that a target serves concurrently.
pub(super) const SERVERS: usize = 2;
/// The number of concurrent requests per target in scenarios without queueing.
const MIXED_SERVERS: usize = 200;
/// The share of slow reports in the scenario with mixed durations.
const REPORT_SHARE: f64 = 0.1;
const REPORT_MS: f64 = 1_500.0;
const STALLING_SHARE: f64 = 0.25;
/// The factor by which a stalling request takes longer.
const STALLING_SLOWNESS: f64 = 20.0;
pub(super) const RESPONSE_BYTES: usize = 256;
const FAILURE_DELAY: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_service_times_match_expected_median_and_mean() {
        let mut rng = SmallRng::seed_from_u64(3);
        let mut drawn: Vec<f64> = (0..40_000).map(|_| service_ms(&mut rng)).collect();
        drawn.sort_by(f64::total_cmp);
        assert!((drawn[20_000] - MEDIAN_MS).abs() < 0.4, "seed 3: median {}", drawn[20_000]);
        let capacity_of_one = 1e3 / (drawn.iter().sum::<f64>() / 40_000.0);
        assert!((capacity() / 16.0 - capacity_of_one).abs() < 1.0, "seed 3: {capacity_of_one}");
    }
}
