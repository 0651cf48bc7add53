//! The traffic threads: a single-threaded runtime each, with its own listening sockets.
//!
//! The kernel distributes connections over the sockets (SO_REUSEPORT); a request stays on one
//! thread. The control side starts, drains and ends the threads.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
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
use tradewind_model::network::Network;
use tradewind_model::rule::ports::{NamedPort, PortProtocol};
pub use tradewind_platform::net::sockets::ListenError;
use tradewind_platform::net::sockets::Sockets;
use tradewind_platform::tls::store::Certificates;
use tradewind_telemetry::access_log::AccessLog;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::{RequestMetrics, ThreadMetrics};
use tradewind_telemetry::tracer::Tracer;

use crate::cache::Cache;
use crate::cache::store::CacheStore;
#[cfg(test)]
pub(crate) use crate::downstream::drain::ACCEPT_GRACE;
use crate::downstream::drain::AcceptGrace;
pub use crate::downstream::drain::DrainCause;
pub(crate) use crate::downstream::drain::TrafficPhase;
use crate::exchange::bounds::Bounds;
use crate::exchange::lag::Lag;
use crate::exchange::shedding::Shedding;
use crate::exchange::worker::Worker;
use crate::listener::handshake::{TrafficPort, note_refusal};
use crate::listener::quic::endpoint;
use crate::listener::quic::endpoint::{EndpointSettings, ThreadSockets};
use crate::listener::quic::sockets::{Http3Sockets, RunningSockets};
use crate::listener::reactor::{PreparedThread, Reactor};
use crate::listener::{connection, room};
use crate::phases::acme::Challenges;
use crate::phases::alt_svc::AltSvc;
use crate::phases::auth::state::AuthState;
use crate::phases::rate_limit::limiter::RateLimiter;
use crate::pipeline::Pipeline;
use crate::routes::sites::Routes;
use crate::transport::cuts::{self, Cut};
use crate::transport::flow_control::window;
use crate::transport::outbox;
use crate::transport::splice::pipe::Pipes;
use crate::transport::stall;
use crate::upstream::dial::{Distance, TargetDialer};
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::pool::takeover::Inboxes;
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::{AddressPolicy, Resolver};
use crate::upstream::tls::TargetTls;

/// The configuration of the traffic threads.
pub struct ProxyConfig {
    pub node: String,
    /// The listening sockets, with a row for each thread.
    pub sockets: Sockets,
    /// The UDP sockets for HTTP/3. `None` disables HTTP/3.
    pub http3: Option<Http3Sockets>,
    pub policy: Arc<AddressPolicy>,
    pub distance: Option<Distance>,
    pub routes: Arc<ArcSwap<Routes>>,
    pub challenges: Arc<ArcSwap<Challenges>>,
    pub limiter: Arc<RateLimiter>,
    pub logins: Arc<AuthState>,
    pub metrics: Arc<RequestMetrics>,
    pub access_log: Option<Arc<AccessLog>>,
    pub tracer: Option<Arc<Tracer>>,
    pub clock: Clock,
    pub bounds: Bounds,
    pub shedding: Arc<Shedding>,
    pub cache_store: Arc<CacheStore>,
    pub tls: Option<TlsListeners>,
    pub target_tls: Arc<TargetTls>,
    /// Networks whose connections begin with a header of the PROXY protocol.
    pub proxy_protocol_peers: Vec<Network>,
    /// Networks of proxies whose forwarding headers are trusted.
    pub trusted_proxies: Vec<Network>,
    pub relaying: Relaying,
    /// Receives the record of every request that has ended.
    #[cfg(test)]
    pub(crate) records: std::sync::mpsc::Sender<tradewind_telemetry::request_record::RequestRecord>,
}

/// The listening addresses that serve TLS, and their certificates.
pub struct TlsListeners {
    pub addresses: Vec<SocketAddr>,
    pub certificates: Arc<Certificates>,
    /// The port to which plain HTTP requests are redirected. With `None`, the rules handle those
    /// requests.
    pub redirect_port: Option<u16>,
}

impl ProxyConfig {
    /// Returns the `TrafficPort` settings of each listening address.
    fn ports(&self) -> HashMap<SocketAddr, TrafficPort> {
        let mut ports = HashMap::new();
        for address in &self.sockets.addresses {
            let tls = self.tls.as_ref().filter(|tls| tls.addresses.contains(address));
            let serves_nodes = self.relaying.listen.contains(address);
            let port = TrafficPort {
                name: None,
                serves_http: tls.is_none() && !serves_nodes,
                serves_tls: tls.is_some(),
                serves_nodes,
                certificates: tls.map(|tls| tls.certificates.clone()),
            };
            ports.insert(*address, port);
        }

        for named in self.sockets.named.iter().flat_map(NamedPort::singles) {
            let port = TrafficPort {
                // The name is leaked, so that records can copy it without reference counting. A
                // port stays open until the process exits.
                name: Some(named.name.leak()),
                serves_http: named.only != Some(PortProtocol::Tls),
                serves_tls: named.only != Some(PortProtocol::Http),
                serves_nodes: false,
                certificates: self.tls.as_ref().map(|tls| tls.certificates.clone()),
            };
            ports.insert(named.address, port);
        }

        ports
    }

    /// Builds the shared settings of the QUIC endpoints. Returns `None` if HTTP/3 is disabled.
    fn endpoints(&self) -> std::io::Result<Option<Arc<EndpointSettings>>> {
        let Some((http3, tls)) = self.http3.as_ref().zip(self.tls.as_ref()) else {
            return Ok(None);
        };

        let steering = http3.steering.clone();
        let settings = EndpointSettings::new(steering, tls.certificates.clone(), &self.bounds)?;
        Ok(Some(Arc::new(settings)))
    }
}

/// A handle to the running traffic threads. Dropping it ends them immediately.
pub struct ProxyHandle {
    addresses: Vec<SocketAddr>,
    named: Vec<NamedPort>,
    /// Duplicates of the listening sockets, for a process that takes over. A socket closes when its
    /// last handle is dropped.
    sockets: Vec<std::net::TcpListener>,
    http3: Option<RunningSockets>,
    phase: watch::Sender<TrafficPhase>,
    threads: Vec<JoinHandle<()>>,
    metrics: Arc<RequestMetrics>,
    tracer: Option<Arc<Tracer>>,
}

impl ProxyHandle {
    /// Starts the threads, which accept connections from now on.
    pub fn start(mut config: ProxyConfig) -> Result<ProxyHandle, ListenError> {
        let addresses = config.sockets.addresses.clone();
        let address = addresses.first().copied();
        let address = address.unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)));
        let fail = |reason| ListenError { address, reason };

        // Duplicate the sockets for a later hot restart, and take the originals for the threads.
        let sockets = config.sockets.duplicates().map_err(fail)?;
        let rows = std::mem::take(&mut config.sockets.rows);
        let http3 = config.http3.as_ref().map(Http3Sockets::running).transpose().map_err(fail)?;
        let mut datagrams = config.http3.as_mut().map(|http3| std::mem::take(&mut http3.rows));

        // Build the state that all threads share.
        let (phase, watched) = watch::channel(TrafficPhase::Serving);
        let tracer = config.tracer.clone();
        let cache = Arc::new(Cache::new(config.cache_store.clone()));
        let config = Arc::new(config);
        let endpoints = config.endpoints().map_err(fail)?;
        let ports = Arc::new(config.ports());

        // Prepare one thread for each row of sockets.
        let mut prepared = Vec::new();
        let inboxes = (rows.len() > 1).then(Arc::<Inboxes>::default);
        for sockets in rows {
            let row = datagrams.as_mut().and_then(Vec::pop);
            let http3 = endpoints.clone().zip(row).map(ThreadSockets::new);

            let config = config.clone();
            let cache = cache.clone();
            let watched = watched.clone();
            let ports = ports.clone();
            let inboxes = inboxes.clone();
            let serve =
                move |reactor| run(&config, &ports, cache, reactor, http3, watched, inboxes);
            prepared.push(PreparedThread::new(sockets, serve).map_err(fail)?);
        }

        // Start the threads only once all are prepared. If one had failed, its socket would still
        // get a share of the connections.
        let threads = prepared.into_iter().map(PreparedThread::start).collect();
        Ok(ProxyHandle {
            named: config.sockets.named.clone(),
            addresses,
            sockets,
            http3,
            phase,
            threads,
            metrics: config.metrics.clone(),
            tracer,
        })
    }

    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The named ports, which `addresses` does not include.
    pub fn named_ports(&self) -> &[NamedPort] {
        &self.named
    }

    /// The listening sockets, for a process that takes over.
    pub fn sockets(&self) -> &[std::net::TcpListener] {
        &self.sockets
    }

    /// The HTTP/3 sockets, for a process that takes over.
    pub fn http3(&self) -> Option<&RunningSockets> {
        self.http3.as_ref()
    }

    /// Stops accepting and waits until all connections have ended, for at most `timeout` or until
    /// `hurry` is cancelled.
    pub async fn drain(mut self, cause: DrainCause, timeout: Duration, hurry: CancellationToken) {
        self.sockets.clear();
        if let Some(http3) = self.http3.take() {
            http3.steering.leave();
        }
        self.phase.send_replace(TrafficPhase::Draining(cause));

        let threads = std::mem::take(&mut self.threads);
        let mut joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // Ignore a panic, because it only matters that the thread has ended.
                let _ = thread.join();
            }
        });

        let waiting = tokio::time::timeout(timeout, &mut joined);
        if !matches!(hurry.run_until_cancelled(waiting).await, Some(Ok(_))) {
            let open = self.metrics.connections.get().unsigned_abs();
            self.metrics.cuts.add(Cut::DrainTimeout, open, None);
            self.phase.send_replace(TrafficPhase::Ended);
            // Waiting lets the aborted requests reach the access log before the caller continues.
            let _ = tokio::time::timeout(END_TIMEOUT, joined).await;
        }

        if let Some(tracer) = self.tracer.take() {
            // This wait needs no limit, because `flush` has its own timeout.
            let _ = tokio::task::spawn_blocking(move || tracer.flush()).await;
        }
    }
}

impl Drop for ProxyHandle {
    fn drop(&mut self) {
        self.phase.send_replace(TrafficPhase::Ended);
    }
}

fn run(
    config: &ProxyConfig,
    ports: &HashMap<SocketAddr, TrafficPort>,
    cache: Arc<Cache>,
    Reactor { runtime, listeners }: Reactor,
    http3: Option<ThreadSockets>,
    phase: watch::Receiver<TrafficPhase>,
    inboxes: Option<Arc<Inboxes>>,
) {
    let bounds = config.bounds;
    window::limit_budget(bounds.windows);
    cuts::count_in(config.metrics.clone());
    stall::configure(config.shedding.stalls.clone(), bounds.stalled);

    let connections = Arc::new(Semaphore::new(bounds.connections));
    let pipeline = pipeline(config, cache, connections.clone());

    runtime.block_on(async {
        tokio::task::spawn_local(outbox::run());
        tokio::task::spawn_local(pipeline.worker.pool.clone().run_upkeep());
        if let Some(inboxes) = &inboxes {
            pipeline.worker.pool.share_with_other_threads(inboxes);
        }
        if let Some(log_sender) = pipeline.worker.access_log.clone() {
            tokio::task::spawn_local(log_sender.keep());
        }

        // Accept TCP connections.
        let mut tasks = Vec::new();
        for listener in listeners {
            let Some(port) = listener.local_addr().ok().and_then(|at| ports.get(&at)) else {
                continue;
            };
            let acceptor = Acceptor { port: Rc::new(port.clone()), listener };
            let accept = accept(acceptor, pipeline.clone(), phase.clone());
            tasks.push(tokio::task::spawn_local(accept));
        }

        // Accept QUIC connections.
        let mut endpoints = Vec::new();
        for (settings, opened) in http3.into_iter().flat_map(ThreadSockets::open) {
            match opened {
                Ok(endpoint) => {
                    let served = (endpoint.clone(), pipeline.clone());
                    let accept = settings.accept(served, phase.clone());
                    tasks.push(tokio::task::spawn_local(accept));
                    endpoints.push(endpoint);
                }
                Err(error) => tracing::error!(%error, "failed to start HTTP/3 on a traffic thread"),
            }
        }

        // Wait for the accept tasks, which end after the grace period of a drain.
        for task in tasks {
            // Ignore a panic, because it only matters that the task has stopped accepting.
            let _ = task.await;
        }

        // Wait for the last connection to close, which frees all permits.
        let all_permits = u32::try_from(bounds.connections).unwrap_or(u32::MAX);
        let mut ended = phase.clone();
        tokio::select! {
            _ = connections.acquire_many(all_permits) => {}
            _ = ended.wait_for(|phase| *phase == TrafficPhase::Ended) => {}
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
    // The node's name is left out if it is not a valid header value.
    let via = |version: &str, without_name: &'static str| {
        HeaderValue::from_bytes(format!("{version} {own}").as_bytes())
            .unwrap_or(HeaderValue::from_static(without_name))
    };

    let tally = config.metrics.tally();
    let worker = Rc::new(Worker {
        #[cfg(test)]
        records: config.records.clone(),
        node: config.node.clone(),
        via: [
            via("1.1", "1.1 tradewind"),
            via("1.0", "1.0 tradewind"),
            via("2.0", "2.0 tradewind"),
            via("3.0", "3.0 tradewind"),
        ],
        own: HeaderValue::from_bytes(own.as_bytes())
            .unwrap_or(HeaderValue::from_static("tradewind")),
        routes: config.routes.clone(),
        readiness: config.routes.load().readiness.clone(),
        pool: pool(config, tally.clone()),
        pipes: Pipes::new(config.bounds.pipes, config.metrics.clone()),
        handshakes: Rc::default(),
        lag: Lag::default(),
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
        is_replaced: Cell::new(false),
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

fn pool(config: &ProxyConfig, tally: Arc<ThreadMetrics>) -> Rc<ConnectionPool> {
    let mut own = config.sockets.addresses.clone();
    own.extend(config.sockets.named.iter().flat_map(NamedPort::singles).map(|port| port.address));

    let dialer = TargetDialer {
        resolver: Resolver::new(config.policy.clone()).with_traffic_ports(own),
        distance: config.distance.clone(),
        tls: config.target_tls.clone(),
        descriptors: config.bounds.descriptors,
        room: config.shedding.room.clone(),
        relaying: config.relaying.clone(),
    };
    ConnectionPool::new(dialer, IdleBudget::new(config.bounds.idle_connections, tally))
}

struct Acceptor {
    listener: TcpListener,
    port: Rc<TrafficPort>,
}

async fn accept(acceptor: Acceptor, pipeline: Rc<Pipeline>, phase: watch::Receiver<TrafficPhase>) {
    let mut grace = AcceptGrace::new(phase.clone(), || pipeline.worker.draining.set(true));
    while let Some(accepted) = grace.next(acceptor.listener.accept()).await {
        match accepted {
            Ok((stream, peer)) => {
                let scarce = stream.as_raw_fd() >= pipeline.worker.bounds.descriptors;
                // Beyond the limit a connection is closed at once, so that its client does not
                // hang.
                let Some(permit) = room::admit(&pipeline.worker, scarce).await else {
                    note_refusal(&pipeline.worker, Cut::MaxConnections);
                    continue;
                };

                let port = acceptor.port.clone();
                let pipeline = pipeline.clone();
                let phase = phase.clone();
                let serving = connection::serve(permit, stream, peer, port, pipeline, phase);
                // Boxed, because Tokio copies a task's future several times.
                tokio::task::spawn_local(Box::pin(serving));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection; retrying");
                pipeline.worker.metrics.connection_outcomes.refused();
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }

    // Record a hot restart, which turns the cache off. Doing so before the end of the grace period
    // would send all of that period's traffic to the targets.
    let is_replaced = *phase.borrow() == TrafficPhase::Draining(DrainCause::HotRestart);
    pipeline.worker.is_replaced.set(is_replaced);
    pipeline.worker.shedding.is_replaced.store(is_replaced, Relaxed);
}

/// The pause after a failed accept, which may mean that the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long the threads may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(1);
