//! The traffic threads: a single-threaded runtime each, with its own listening sockets.
//!
//! The kernel distributes connections over the sockets (SO_REUSEPORT); a request stays on one
//! thread. The control side starts, drains and ends the threads.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use http::header::HeaderValue;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::model::network::Network;
use crate::proxy::cache::Cache;
use crate::proxy::cache::store::CacheStore;
#[cfg(test)]
pub(crate) use crate::proxy::downstream::drain::ACCEPT_GRACE;
use crate::proxy::downstream::drain::AcceptGrace;
pub(crate) use crate::proxy::downstream::drain::{DrainCause, Phase};
use crate::proxy::exchange::bounds::Bounds;
use crate::proxy::exchange::shedding::Shedding;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::listener::connection::{self, Port};
use crate::proxy::listener::quic::endpoint::{self, EndpointSettings, ThreadSockets};
use crate::proxy::listener::quic::sockets::{Http3Sockets, RunningSockets};
use crate::proxy::listener::reactor::{PreparedThread, Reactor};
pub(crate) use crate::proxy::listener::sockets::ListenError;
use crate::proxy::listener::sockets::Sockets;
use crate::proxy::phases::acme::Challenges;
use crate::proxy::phases::alt_svc::AltSvc;
use crate::proxy::phases::auth::state::AuthState;
use crate::proxy::phases::rate_limit::limiter::RateLimiter;
use crate::proxy::pipeline::Pipeline;
use crate::proxy::routes::sites::Routes;
use crate::proxy::transport::flow_control::window;
use crate::proxy::transport::splice::pipe::Pipes;
use crate::proxy::transport::write_batch::WriteBatch;
use crate::proxy::upstream::dial::{Dialer, Distance};
use crate::proxy::upstream::idle_budget::IdleBudget;
use crate::proxy::upstream::pool::Pool;
use crate::proxy::upstream::relays::Relaying;
use crate::proxy::upstream::resolve::{AddressPolicy, Resolver};
use crate::proxy::upstream::tls::TargetTls;
use crate::telemetry::access_log::AccessLog;
use crate::telemetry::clock::Clock;
use crate::telemetry::request_metrics::{RequestMetrics, Tally};
use crate::telemetry::tracer::Tracer;
use crate::tls::store::Certificates;

/// The configuration of the traffic threads.
pub(crate) struct ProxyConfig {
    pub(crate) node: String,
    /// The listening sockets, with a row for each thread.
    pub(crate) sockets: Sockets,
    /// Those of HTTP/3, which is served where there are some.
    pub(crate) http3: Option<Http3Sockets>,
    pub(crate) policy: Arc<AddressPolicy>,
    pub(crate) distance: Option<Distance>,
    pub(crate) routes: Arc<ArcSwap<Routes>>,
    pub(crate) challenges: Arc<ArcSwap<Challenges>>,
    pub(crate) limiter: Arc<RateLimiter>,
    pub(crate) logins: Arc<AuthState>,
    pub(crate) metrics: Arc<RequestMetrics>,
    pub(crate) access_log: Option<Arc<AccessLog>>,
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) clock: Clock,
    pub(crate) bounds: Bounds,
    pub(crate) shedding: Arc<Shedding>,
    pub(crate) cache_store: Arc<CacheStore>,
    pub(crate) tls: Option<Tls>,
    pub(crate) target_tls: Arc<TargetTls>,
    /// Networks whose connections begin with a header of the PROXY protocol.
    pub(crate) proxy_protocol_peers: Vec<Network>,
    /// Networks of proxies whose forwarding headers are trusted.
    pub(crate) trusted_proxies: Vec<Network>,
    pub(crate) relaying: Relaying,
}

/// The listening addresses that serve TLS, and their certificates.
pub(crate) struct Tls {
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) certificates: Arc<Certificates>,
    /// The port to which requests over plain HTTP are redirected; none leaves them to the rules.
    pub(crate) redirect_port: Option<u16>,
}

impl ProxyConfig {
    fn port_of(&self, listener: &TcpListener) -> Port {
        let is_among = |addresses: &[SocketAddr]| {
            listener.local_addr().is_ok_and(|at| addresses.contains(&at))
        };
        let tls = self.tls.as_ref().filter(|tls| is_among(&tls.addresses));
        Port {
            certificates: tls.map(|tls| tls.certificates.clone()),
            serves_nodes: is_among(&self.relaying.listen),
        }
    }

    /// What the endpoints of HTTP/3 have in common, if it is served.
    fn endpoints(&self) -> std::io::Result<Option<Arc<EndpointSettings>>> {
        let Some((http3, tls)) = self.http3.as_ref().zip(self.tls.as_ref()) else {
            return Ok(None);
        };
        let (steering, certificates) = (http3.steering.clone(), tls.certificates.clone());
        EndpointSettings::new(steering, certificates, &self.bounds).map(|it| Some(Arc::new(it)))
    }
}

/// The running traffic threads; they end at once when it is dropped.
pub(crate) struct ProxyHandle {
    addresses: Vec<SocketAddr>,
    /// For a process that takes over. A socket is closed with its last handle.
    sockets: Vec<std::net::TcpListener>,
    http3: Option<RunningSockets>,
    phase: watch::Sender<Phase>,
    threads: Vec<JoinHandle<()>>,
    tracer: Option<Arc<Tracer>>,
}

impl ProxyHandle {
    /// Starts the threads, which accept connections from now on.
    pub(crate) fn start(mut config: ProxyConfig) -> Result<ProxyHandle, ListenError> {
        let addresses = config.sockets.addresses.clone();
        let address = addresses.first().copied();
        let address = address.unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)));
        let fail = |reason| ListenError { address, reason };
        let sockets = config.sockets.duplicates().map_err(fail)?;
        let rows = std::mem::take(&mut config.sockets.rows);
        let http3 = config.http3.as_ref().map(Http3Sockets::running).transpose().map_err(fail)?;
        let mut datagrams = config.http3.as_mut().map(|http3| std::mem::take(&mut http3.rows));
        let (phase, watched) = watch::channel(Phase::Serving);
        let tracer = config.tracer.clone();
        let cache = Arc::new(Cache::new(config.cache_store.clone()));
        let config = Arc::new(config);
        let endpoints = config.endpoints().map_err(fail)?;
        let mut prepared = Vec::new();
        for sockets in rows {
            let (config, cache, watched) = (config.clone(), cache.clone(), watched.clone());
            let row = datagrams.as_mut().and_then(Vec::pop);
            let http3 = endpoints.clone().zip(row).map(ThreadSockets::new);
            let serve = move |reactor| run(&config, cache, reactor, http3, watched);
            prepared.push(PreparedThread::new(sockets, serve).map_err(fail)?);
        }
        // No thread serves before all can: a socket from which no thread accepts would still get its
        // share of the connections.
        let threads = prepared.into_iter().map(PreparedThread::start).collect();
        Ok(ProxyHandle { addresses, sockets, http3, phase, threads, tracer })
    }

    /// The listening addresses.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The listening sockets, for a process that takes over.
    pub(crate) fn sockets(&self) -> &[std::net::TcpListener] {
        &self.sockets
    }

    /// The sockets of HTTP/3, for the same.
    pub(crate) fn http3(&self) -> Option<&RunningSockets> {
        self.http3.as_ref()
    }

    /// Stops accepting and waits until all connections have ended, for `patience` at the most or
    /// until `hurry` is cancelled.
    pub(crate) async fn drain(
        mut self,
        cause: DrainCause,
        patience: Duration,
        hurry: CancellationToken,
    ) {
        self.sockets.clear();
        if let Some(http3) = self.http3.take() {
            http3.steering.leave();
        }
        self.phase.send_replace(Phase::Draining(cause));
        let threads = std::mem::take(&mut self.threads);
        let mut joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // A thread that panicked has ended, too.
                let _ = thread.join();
            }
        });
        let waiting = tokio::time::timeout(patience, &mut joined);
        if !matches!(hurry.run_until_cancelled(waiting).await, Some(Ok(_))) {
            self.phase.send_replace(Phase::Ended);
            // Requests that were cut off are in the access log before the caller continues.
            let _ = tokio::time::timeout(END_TIMEOUT, joined).await;
        }
        if let Some(tracer) = self.tracer.take() {
            // It has a time limit of its own.
            let _ = tokio::task::spawn_blocking(move || tracer.flush()).await;
        }
    }
}

impl Drop for ProxyHandle {
    fn drop(&mut self) {
        self.phase.send_replace(Phase::Ended);
    }
}

fn run(
    config: &ProxyConfig,
    cache: Arc<Cache>,
    Reactor { runtime, listeners }: Reactor,
    http3: Option<ThreadSockets>,
    phase: watch::Receiver<Phase>,
) {
    let bounds = config.bounds;
    window::limit_budget(bounds.windows);
    let connections = Arc::new(Semaphore::new(bounds.connections));
    let pipeline = pipeline(config, cache, connections.clone());
    runtime.block_on(async {
        tokio::task::spawn_local(pipeline.worker.pool.clone().keep());
        if let Some(log_sender) = pipeline.worker.access_log.clone() {
            tokio::task::spawn_local(log_sender.keep());
        }
        let mut tasks = Vec::new();
        for listener in listeners {
            let acceptor = Acceptor { port: config.port_of(&listener), listener };
            let accept = accept(acceptor, pipeline.clone(), connections.clone(), phase.clone());
            tasks.push(tokio::task::spawn_local(accept));
        }
        let mut endpoints = Vec::new();
        for (settings, opened) in http3.into_iter().flat_map(ThreadSockets::open) {
            match opened {
                Ok(endpoint) => {
                    let served = (endpoint.clone(), pipeline.clone());
                    let accept = settings.accept(served, connections.clone(), phase.clone());
                    tasks.push(tokio::task::spawn_local(accept));
                    endpoints.push(endpoint);
                }
                Err(error) => tracing::error!(%error, "a traffic thread cannot serve HTTP/3"),
            }
        }
        for task in tasks {
            // A task that panicked accepts nothing either.
            let _ = task.await;
        }
        let all = u32::try_from(bounds.connections).unwrap_or(u32::MAX);
        let mut ended = phase.clone();
        tokio::select! {
            _ = connections.acquire_many(all) => {}
            _ = ended.wait_for(|phase| *phase == Phase::Ended) => {}
        }
        for endpoint in &endpoints {
            endpoint::close(endpoint).await;
        }
    });
    // Drops the remaining tasks. Does not wait for blocking tasks, whose results are not needed any more.
    runtime.shutdown_background();
}

/// Creates the state of a traffic thread.
pub(crate) fn pipeline(
    config: &ProxyConfig,
    cache: Arc<Cache>,
    connections: Arc<Semaphore>,
) -> Rc<Pipeline> {
    let own = format!("tradewind-{}", config.node);
    // A node name that is no header value is left out.
    let via = |version: &str, without_name: &'static str| {
        HeaderValue::from_str(&format!("{version} {own}"))
            .unwrap_or(HeaderValue::from_static(without_name))
    };
    let tally = config.metrics.tally();
    let worker = Rc::new(Worker {
        node: config.node.clone(),
        via: [
            via("1.1", "1.1 tradewind"),
            via("1.0", "1.0 tradewind"),
            via("2.0", "2.0 tradewind"),
            via("3.0", "3.0 tradewind"),
        ],
        own: HeaderValue::from_str(&own).unwrap_or(HeaderValue::from_static("tradewind")),
        routes: config.routes.clone(),
        readiness: config.routes.load().readiness.clone(),
        pool: pool(config, tally.clone()),
        pipes: Pipes::new(config.bounds.pipes, config.metrics.clone()),
        write_batch: WriteBatch::default(),
        rng: RefCell::new(SmallRng::from_rng(&mut rand::rng())),
        clock: config.clock,
        metrics: config.metrics.clone(),
        tally,
        access_log: config.access_log.as_ref().map(|log| Rc::new(log.log_sender(config.clock))),
        tracer: config.tracer.clone(),
        bounds: config.bounds,
        shedding: config.shedding.clone(),
        connections,
        proxy_protocol_peers: config.proxy_protocol_peers.clone(),
        trusted_proxies: config.trusted_proxies.clone(),
        relaying: config.relaying.clone(),
        turn: rand::random_range(0..1 << 16),
        draining: Cell::new(false),
        is_handed_over: Cell::new(false),
    });
    Rc::new(Pipeline {
        worker,
        challenges: config.challenges.clone(),
        limiter: config.limiter.clone(),
        auth: config.logins.clone(),
        cache,
        https_port: config.tls.as_ref().and_then(|tls| tls.redirect_port),
        alt_svc: config.http3.as_ref().map(|_| AltSvc::default()),
    })
}

fn pool(config: &ProxyConfig, tally: Arc<Tally>) -> Rc<Pool> {
    let dialer = Dialer {
        resolver: Resolver::new(config.policy.clone()),
        distance: config.distance.clone(),
        tls: config.target_tls.clone(),
        descriptors: config.bounds.descriptors,
        room: config.shedding.room.clone(),
        clock: config.clock,
        relaying: config.relaying.clone(),
    };
    Pool::new(dialer, IdleBudget::new(config.bounds.idle_connections, tally))
}

/// A listening socket, and what it serves.
struct Acceptor {
    listener: TcpListener,
    port: Port,
}

async fn accept(
    acceptor: Acceptor,
    pipeline: Rc<Pipeline>,
    connections: Arc<Semaphore>,
    phase: watch::Receiver<Phase>,
) {
    let mut grace = AcceptGrace::new(phase.clone(), || pipeline.worker.draining.set(true));
    while let Some(accepted) = grace.next(acceptor.listener.accept()).await {
        match accepted {
            Ok((stream, peer)) => {
                let scarce = stream.as_raw_fd() >= pipeline.worker.bounds.descriptors;
                if scarce && !pipeline.worker.pool.close_idle() {
                    pipeline.worker.metrics.turned_away.fetch_add(1, Relaxed);
                    continue;
                }
                // Beyond the limit a connection is closed at once, so that its client does not
                // hang.
                let Ok(permit) = connections.clone().try_acquire_owned() else {
                    pipeline.worker.metrics.turned_away.fetch_add(1, Relaxed);
                    continue;
                };
                let (port, pipeline) = (acceptor.port.clone(), pipeline.clone());
                let phase = phase.clone();
                let serving = connection::serve(permit, stream, peer, port, pipeline, phase);
                tokio::task::spawn_local(serving);
            }
            Err(error) => {
                tracing::warn!(%error, "accepting a connection failed; the node tries again");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // This turns the cache off. During the grace period, that would send all traffic to the targets.
    pipeline.worker.is_handed_over.set(*phase.borrow() == Phase::Draining(DrainCause::HandOver));
}

/// After a failed accept: the process may have no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long the threads may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(1);
