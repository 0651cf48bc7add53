//! Assembles a node: opens its sockets, loads its state, starts its tasks.
//!
//! Client connections wait in the listening sockets until the rules from the disk and from the
//! rules file are active, so no request reaches a node without its rules. Traffic also waits,
//! up to a limit, for the password files, keys and first health checks of those rules.

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use socket2::SockRef;
use tokio::net::TcpListener;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use super::hand_over::OldProcess;
use crate::control_port::background;
use crate::control_port::own_address::OwnAddress;
use crate::engine::Engine;
use crate::engine::config::{EngineConfig, Topology};
use crate::engine::port::Input;
use crate::model::head::Position;
use crate::model::ids::PeerAddr;
use crate::model::key::PrivateKey;
use crate::node::Node;
use crate::node::activation::{Activator, LocalNode};
use crate::node::auth_loading::loader::AuthLoader;
use crate::node::blocking::run_blocking;
use crate::node::certificates::demanded_names;
use crate::node::certificates::fleet::{FleetCertificates, KeySources, SealingKeys};
use crate::node::disk;
use crate::node::driver::control_clients::ControlClients;
use crate::node::driver::follow::Follow;
use crate::node::driver::task::{self, Driver};
use crate::node::error::NodeError;
use crate::node::fleet_addresses;
use crate::node::fleet_addresses::FleetAddresses;
use crate::node::message::Message;
use crate::node::net::address_policy::PeerPolicy;
use crate::node::options::NodeOptions;
use crate::node::peer_server;
use crate::node::peers::bucket_levels;
use crate::node::peers::client::PeerClient;
use crate::node::peers::names;
use crate::node::peers::priors;
use crate::node::peers::relay_hints;
use crate::node::reports::dashboard::FleetPage;
use crate::node::reports::limit_reports;
use crate::node::reports::metrics::NodeMetrics;
use crate::node::reports::own_certificates::OwnCertificates;
use crate::node::reports::problems::Problems;
use crate::node::reports::relay_problems::RelayProblems;
use crate::node::reports::traffic_summary::{self, Summarizer};
use crate::node::rules_file;
use crate::node::traffic::levels_file;
use crate::node::traffic::limits::limit_dns_threads;
use crate::node::traffic::options;
use crate::node::traffic::relay_prober::RelayProber;
use crate::node::view::View;
use crate::proxy::exchange::shedding::Shedding;
use crate::proxy::listener::quic::sockets::Http3Sockets;
use crate::proxy::listener::sockets::{Inherited, Sockets};
use crate::proxy::listener::threads::{ProxyConfig, ProxyHandle};
use crate::proxy::routes::auth_sources::AuthSources;
use crate::proxy::routes::prober::Prober;
use crate::proxy::routes::sites::Routes;
use crate::proxy::routes::table::RoutesState;
use crate::proxy::upstream::relays::Relaying;
use crate::proxy::upstream::resolve::AddressPolicy;
use crate::telemetry::clock::Clock;
use crate::telemetry::request_metrics::RequestMetrics;
use crate::telemetry::tracer::Tracer;
use crate::tls::on_demand::Demand;

impl Node {
    /// Starts a node on the caller's runtime. Traffic runs on threads of its own.
    pub(crate) async fn start(options: NodeOptions) -> Result<Node, NodeError> {
        Node::start_with(options, Inherited::default(), None, async {}).await
    }

    /// Starts a node with inherited listening sockets. Closes those for addresses that it does not
    /// use. Fails without rules if the `old` process, which it would replace, has some. Clients wait
    /// until `prepared` has ended, which begins when the node follows its fleet.
    pub(crate) async fn start_with(
        options: NodeOptions,
        inherited: Inherited,
        old: Option<&OldProcess>,
        prepared: impl Future<Output = ()>,
    ) -> Result<Node, NodeError> {
        options.check()?;
        let ports = Ports::open(&options, inherited).await?;
        let channel = mpsc::channel(MAILBOX);
        let opened = open_disk(options.data.clone(), channel.0.clone()).await?;
        Node::assemble(options, ports, opened, channel, old, prepared).await
    }

    async fn assemble(
        options: NodeOptions,
        ports: Ports,
        opened: disk::Opened,
        (messages, mailbox): (mpsc::Sender<Message>, mpsc::Receiver<Message>),
        old: Option<&OldProcess>,
        prepared: impl Future<Output = ()>,
    ) -> Result<Node, NodeError> {
        let Ports { listener, peer, peer_socket, sockets, http3, inherited } = ports;
        let (clock, disk, (ended, over)) = (Clock::new(), opened.disk, watch::channel(false));
        let [seeds, fixed] = [&options.seeds, &options.neighbours].map(|at| names::literals(at));
        let own = options.own_address(peer, takes_only_v6(peer, &peer_socket));
        let serving = Serving::start(&options, peer, &disk, opened.fallback, &messages)?;
        let policy = Arc::new(PeerPolicy::new(own, [&seeds[..], &fixed].concat()));
        let (metrics, (events, _)) = (Arc::<NodeMetrics>::default(), broadcast::channel(EVENTS));
        let config = engine_config(&options, own, opened.key, (seeds, fixed), &sockets);
        let (mut proxy, _served) = serving.proxy(&options, (sockets, http3), clock)?;
        let engine = Engine::new(config, opened.state, rand::random(), clock.now());
        let view = Arc::new(ArcSwap::from_pointee(View::of(&engine, clock.now())));
        let clients = ControlClients::new(&options, (own, clock), &metrics, &mut proxy, &view);
        let server = Arc::new(peer_server::PeerState {
            node: options.id.clone(),
            region: options.region.clone(),
            view: view.clone(),
            notes: messages.clone(),
            routes: serving.routes,
            auth_sources: serving.auth_sources,
            page: FleetPage::new(&options, view.clone(), serving.published.clone(), clock),
            published: serving.published,
            activator: serving.activator.clone(),
            active: serving.active,
            clock,
            metrics: metrics.clone(),
            requests: serving.requests,
            traffic: options.traffic.clone(),
            access_log: options.access_log.clone(),
            policy: policy.clone(),
            access: options.access(&view, clock),
            events: events.clone(),
            orchestrators: clients.orchestrators.clone(),
            disk: disk.clone(),
            rules_file: Arc::new(ArcSwap::from_pointee("none".to_string())),
            unresolved: names::Unresolved::default(),
            ended: Arc::new(AtomicBool::new(false)),
            bodies: peer_server::Bodies::default(),
            tls: options.joined.as_ref().map(|joined| joined.tls.clone()),
            sealing_keys: SealingKeys::open(&options.data),
            shared_limits: clients.shared_limits.clone(),
            relays: clients.relays.clone(),
        });
        read_for_traffic(&options, &server, &proxy, &clients, &_served, &over)?;
        let peers = peer_server::serve(listener, server.clone(), over.clone());
        let file_read = start_tasks(&options, &server, &serving.policy, &clients.peers, over);
        let driver = Driver {
            engine,
            clock,
            mailbox,
            messages: messages.clone(),
            view,
            activator: serving.activator,
            disk: disk.clone(),
            policy,
            clients,
            metrics,
            events,
            event_json: peer_server::event_json,
            waiting: task::Waiting::default(),
            follow: Follow::default(),
            problems: Problems::new(options.rules.is_some()),
            summary_interval: Duration::ZERO,
        };
        let driver = background::spawn(driver.run());
        let rules_active = rules_active(prepared, file_read, &messages, &server);
        open(inherited, peers, rules_active, old.zip(Some(&*server.published))).await?;
        let proxy = ProxyHandle::start(proxy).map_err(NodeError::Traffic)?;
        Ok(Node { peer, peer_socket, messages, ended, server, disk, proxy, driver, _served })
    }
}

/// Whether a port takes IPv6 only. Where the system cannot say that it takes IPv4, too, it does not.
fn takes_only_v6(address: SocketAddr, socket: &impl AsFd) -> bool {
    address.is_ipv6() && SockRef::from(socket).only_v6().unwrap_or(true)
}

/// Keeps up to date what traffic threads need besides rules. Health checks end when `served` is
/// dropped, so they continue while the node finishes its requests.
fn read_for_traffic(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    proxy: &ProxyConfig,
    clients: &ControlClients,
    served: &watch::Sender<()>,
    over: &watch::Receiver<bool>,
) -> Result<(), NodeError> {
    let prober = Prober {
        routes: server.routes.clone(),
        policy: proxy.policy.clone(),
        distance: proxy.distance.clone(),
        target_tls: proxy.target_tls.clone(),
        clock: proxy.clock,
        relaying: proxy.relaying.clone(),
    };
    prober.start(served.subscribe()).map_err(NodeError::Thread)?;
    options::watch_files(&options.traffic, &proxy.target_tls, over);
    follow_certificates(options, server, proxy, clients, over);
    let (policy, tls) = (proxy.policy.clone(), proxy.target_tls.clone());
    let loader = AuthLoader::new(server.auth_sources.clone(), &options.data, policy, tls);
    background::spawn(loader.run(over.clone()));
    // Relays need certificates.
    if options.joined.is_some() {
        follow_relays(server, proxy, &clients.peers, over);
    }
    Ok(())
}

/// Probes the relays that this node knows, learns others from its neighbours, and stores them.
fn follow_relays(
    server: &peer_server::PeerState,
    proxy: &ProxyConfig,
    peers: &PeerClient,
    over: &watch::Receiver<bool>,
) {
    let (relays, view) = (server.relays.clone(), server.view.clone());
    let prober = RelayProber::new(relays.clone(), proxy.relaying.clone(), view.clone());
    background::spawn(prober.run(over.clone()));
    background::spawn(relays.clone().keep_stored(over.clone()));
    let policy = server.policy.clone();
    background::spawn(relay_hints::run(relays, view, peers.clone(), policy, over.clone()));
}

/// Serves the certificates that the fleet has ordered, and answers for its names.
fn follow_certificates(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    proxy: &ProxyConfig,
    clients: &ControlClients,
    over: &watch::Receiver<bool>,
) {
    let certificates = options.traffic.certificates.clone();
    let (demand, names) = Demand::new();
    let demand = Arc::new(demand);
    if let Some(certificates) = &certificates {
        certificates.offer(demand.clone());
    }
    let (view, keys) = (server.view.clone(), server.sealing_keys.clone());
    let challenges = proxy.challenges.clone();
    let served = (certificates, demand.clone());
    let certificates = FleetCertificates::new(view, keys, challenges, served);
    let orchestrators = clients.orchestrators.clone();
    let sources = options
        .joined
        .as_ref()
        .map(|_| KeySources { orchestrators: orchestrators.clone(), peers: clients.peers.clone() });
    background::spawn(certificates.run(sources, server.active.clone(), over.clone()));
    background::spawn(demanded_names::run(demand, names, orchestrators, over.clone()));
}

/// Starts the background tasks. The returned receiver resolves after the first attempt to load the
/// rules file, or at once if there is none.
fn start_tasks(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    targets: &AddressPolicy,
    peers: &PeerClient,
    over: watch::Receiver<bool>,
) -> oneshot::Receiver<()> {
    let (read, file_read) = oneshot::channel();
    let (clock, messages) = (server.clock, server.notes.clone());
    if let Some(path) = options.rules.clone() {
        let (messages, state) = (messages.clone(), server.rules_file.clone());
        background::spawn(rules_file::watch_file(path, read, clock, messages, state, over.clone()));
    }
    let configured =
        names::Names { seeds: options.seeds.clone(), fixed: options.neighbours.clone() };
    let outputs = names::Outputs {
        policy: server.policy.clone(),
        unresolved: server.unresolved.clone(),
        messages: messages.clone(),
    };
    background::spawn(configured.run(names::look_up, outputs, over.clone()));
    let addresses = FleetAddresses {
        orchestrators: server.orchestrators.clone(),
        peers: server.policy.clone(),
        view: server.view.clone(),
        excluded: targets.fleet.clone(),
    };
    background::spawn(addresses.run(over.clone()));
    let (view, routes) = (server.view.clone(), server.routes.clone());
    let active = server.active.clone();
    if let Some(joined) = options.joined.clone() {
        background::spawn(joined.renew(
            server.orchestrators.clone(),
            (view.clone(), messages.clone()),
            over.clone(),
        ));
    }
    let (page, orchestrators) = (server.page.clone(), server.orchestrators.clone());
    background::spawn(page.run(orchestrators, peers.clone(), over.clone()));
    let limits = server.shared_limits.clone();
    background::spawn(levels_file::save_regularly(limits.file.clone(), over.clone()));
    background::spawn(bucket_levels::run(limits.clone(), peers.clone(), over.clone()));
    background::spawn(limit_reports::run(limits, peers.clone(), messages.clone(), over.clone()));
    background::spawn(priors::run(view, routes, peers.clone(), clock, active, over.clone()));
    let counters = (server.published.clone(), server.requests.clone());
    let limiter = server.shared_limits.limiter.clone();
    let own = options.joined.as_ref().map(|joined| joined.tls.clone());
    let certificates = OwnCertificates::new(options.traffic.certificates.clone(), own);
    let (activator, view) = (server.activator.clone(), server.view.clone());
    let sources = server.auth_sources.clone();
    let relays = RelayProblems::new(server.relay_access());
    let summarizer =
        Summarizer::new(counters, limiter, sources, relays, activator, view, (clock, certificates));
    background::spawn(traffic_summary::run(
        summarizer,
        server.page.clone(),
        messages.clone(),
        over.clone(),
    ));
    background::spawn(count_requests(server.requests.clone(), messages, over));
    file_read
}

/// Starts the peer server and waits until the rules are active; fails if there are none, and the `old`
/// process has some. During a hand-over the old process answers at the inherited port until then: if this start
/// failed, accepted requests would be lost.
async fn open(
    inherited: bool,
    peers: impl Future<Output = ()> + Send + 'static,
    rules_active: impl Future<Output = ()>,
    old: Option<(&OldProcess, &ArcSwap<Routes>)>,
) -> Result<(), NodeError> {
    let waiting = if inherited {
        Some(peers)
    } else {
        background::spawn(peers);
        None
    };
    rules_active.await;
    if let Some((old, rules)) = old
        && !has_rules(rules).await
        && !run_blocking(|| old.leaves_to_an_empty_one())
    {
        return Err(NodeError::NoRules);
    }
    waiting.map(background::spawn);
    Ok(())
}

/// Waits until the rules from the rules file and from the disk are active, for their password
/// files and keys, and for the first results of their health checks.
async fn rules_active(
    prepared: impl Future<Output = ()>,
    file_read: oneshot::Receiver<()>,
    messages: &mpsc::Sender<Message>,
    server: &peer_server::PeerState,
) {
    prepared.await;
    // Without a rules file the sender is already dropped.
    let _ = file_read.await;
    let (done, settled) = oneshot::channel();
    if messages.send(Message::Settled(done)).await.is_ok() {
        // Fails only while the node ends.
        let _ = settled.await;
    }
    let unseen = server.routes.lock().unwrap_or_else(PoisonError::into_inner).unseen_checks();
    tokio::join!(unseen.looked_at(FIRST_CHECKS), server.auth_sources.first_loads());
}

/// Whether requests find rules, waiting for those of the orchestrator or of a peer if there are none.
async fn has_rules(rules: &ArcSwap<Routes>) -> bool {
    let arrive = async {
        while rules.load().is_empty() {
            tokio::time::sleep(ARRIVAL / 100).await;
        }
    };
    tokio::time::timeout(ARRIVAL, arrive).await.is_ok()
}

/// The state that traffic threads and rule activation share.
struct Serving {
    routes: Arc<Mutex<RoutesState>>,
    published: Arc<ArcSwap<Routes>>,
    auth_sources: Arc<AuthSources>,
    activator: Activator,
    active: watch::Receiver<Option<Position>>,
    policy: Arc<AddressPolicy>,
    requests: Arc<RequestMetrics>,
    shedding: Arc<Shedding>,
}

impl Serving {
    fn start(
        options: &NodeOptions,
        peer: SocketAddr,
        disk: &disk::Disk,
        fallback: disk::Fallbacks,
        messages: &mpsc::Sender<Message>,
    ) -> Result<Serving, NodeError> {
        let requests = Arc::new(RequestMetrics::default());
        let mut state = RoutesState::new(requests.clone());
        state.limit_expressions(options.traffic.ceilings.expressions());
        state.set_region(&options.region);
        if !options.traffic.listen_relay.is_empty() {
            state.serve_as_relay();
        }
        let (published, auth_sources) = (state.published(), state.auth_sources());
        let routes = Arc::new(Mutex::new(state));
        let loopback = options.loopback_targets();
        let fleet = Arc::new(ArcSwap::from_pointee(fleet_addresses::configured(options)));
        let local_targets = options.local_targets.clone();
        let policy = Arc::new(AddressPolicy { loopback, local_targets, own: vec![peer], fleet });
        let node = LocalNode {
            id: options.id.clone(),
            region: options.region.clone(),
            labels: options.labels.clone(),
            policy: policy.clone(),
        };
        let (active_at, active) = watch::channel::<Option<Position>>(None);
        let driver = messages.clone();
        let activated = move |activated| {
            // The driver may have ended already.
            let _ = driver.blocking_send(Message::Activated(activated));
        };
        let (disk, state) = (disk.clone(), routes.clone());
        let activator = Activator::start(node, disk, state, fallback, active_at, activated)
            .map_err(NodeError::Thread)?;
        let shedding = options.traffic.ceilings.shedding();
        limit_dns_threads();
        Ok(Serving {
            routes,
            published,
            auth_sources,
            activator,
            active,
            policy,
            requests,
            shedding,
        })
    }

    /// The configuration of the traffic threads. Starts the memory watch, which ends when the
    /// returned sender is dropped.
    fn proxy(
        &self,
        options: &NodeOptions,
        (sockets, http3): (Sockets, Option<Http3Sockets>),
        clock: Clock,
    ) -> Result<(ProxyConfig, watch::Sender<()>), NodeError> {
        let (served, last_served) = watch::channel(());
        let ceilings = options.traffic.ceilings;
        background::spawn(ceilings.watch_memory(self.shedding.clone(), clock, last_served));
        let target_tls = options.traffic.target_tls()?;
        let resource = vec![
            ("service.name", "tradewind".to_owned()),
            ("service.instance.id", options.id.to_string()),
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("cloud.region", options.region.clone()),
        ];
        let traces = options.traffic.traces.as_ref();
        let dropped = self.requests.spans_dropped.clone();
        let tracer =
            traces.map(|traces| Tracer::start(traces, resource, clock, dropped)).transpose();
        let tracer = tracer.map_err(NodeError::Thread)?;
        let proxy = ProxyConfig {
            node: options.id.to_string(),
            tls: options.traffic.tls(&sockets.addresses),
            proxy_protocol_peers: options.traffic.announcers.clone(),
            trusted_proxies: options.traffic.believed.clone(),
            target_tls,
            sockets,
            http3,
            policy: self.policy.clone(),
            distance: options.target_distance(),
            routes: self.published.clone(),
            challenges: Arc::default(),
            limiter: Arc::default(),
            logins: Arc::default(),
            metrics: self.requests.clone(),
            access_log: options.access_log.clone(),
            tracer,
            clock,
            bounds: ceilings.bounds(options.traffic_threads),
            shedding: self.shedding.clone(),
            relaying: Relaying::default(),
        };
        Ok((proxy, served))
    }
}

/// The listening sockets.
struct Ports {
    listener: TcpListener,
    peer: SocketAddr,
    /// A second handle of the peer port for a hand-over.
    peer_socket: std::net::TcpListener,
    sockets: Sockets,
    http3: Option<Http3Sockets>,
    /// Whether the peer port was inherited.
    inherited: bool,
}

impl Ports {
    /// Uses inherited sockets where their addresses match, and opens the others.
    async fn open(options: &NodeOptions, mut passed: Inherited) -> Result<Ports, NodeError> {
        let address = options.peer_listen;
        let fail = |reason| NodeError::Listen { address, reason };
        let existing = passed.take(address).map_err(fail)?.pop();
        let inherited = existing.is_some();
        let socket = match existing {
            Some(socket) => socket,
            None => {
                let opened = TcpListener::bind(address).await.and_then(TcpListener::into_std);
                opened.map_err(fail)?
            }
        };
        let peer = socket.local_addr().map_err(fail)?;
        let peer_socket = socket.try_clone().map_err(fail)?;
        let listener = TcpListener::from_std(socket).map_err(fail)?;
        let listen = [&options.listen[..], &options.traffic.listeners()].concat();
        let sockets = Sockets::open(&listen, options.traffic_threads, &mut passed)
            .map_err(NodeError::Traffic)?;
        let http3 = options.traffic.http3(&sockets.addresses, options.traffic_threads, &mut passed);
        let http3 = http3.map_err(NodeError::Traffic)?;
        for address in passed.left() {
            tracing::warn!(%address, "closed an inherited socket: no flag has its address");
        }
        Ok(Ports { listener, peer, peer_socket, sockets, http3, inherited })
    }
}

fn engine_config(
    options: &NodeOptions,
    own: OwnAddress,
    key: PrivateKey,
    (seeds, fixed): (Vec<PeerAddr>, Vec<PeerAddr>),
    sockets: &Sockets,
) -> EngineConfig {
    EngineConfig {
        node: options.id.clone(),
        region: options.region.clone(),
        labels: options.labels.clone(),
        peer_address: PeerAddr(own.somewhere()),
        traffic_addresses: {
            let of_clients = options.traffic.of_clients(&sockets.addresses);
            of_clients.iter().map(ToString::to_string).collect()
        },
        program_version: env!("CARGO_PKG_VERSION").to_string(),
        key,
        trusted: options.trusted.clone(),
        orchestrators: options.orchestrator_urls(),
        seeds,
        topology: if options.neighbours.is_empty() {
            Topology::Discover { near: options.near, far: options.far }
        } else {
            Topology::Fixed(fixed)
        },
        pace: options.pace.clone(),
    }
}

async fn open_disk(
    data: PathBuf,
    messages: mpsc::Sender<Message>,
) -> Result<disk::Opened, NodeError> {
    let opening = tokio::task::spawn_blocking(move || {
        disk::open(&data, move |ticket, done| {
            // The driver may have ended already.
            let _ = messages.blocking_send(Message::input(Input::Stored { ticket, done }));
        })
    });
    let opened = opening.await.map_err(|_| NodeError::Ended)?;
    opened.map_err(NodeError::Disk)
}

/// Tells the engine periodically how many requests were answered, for its reports.
async fn count_requests(
    requests: Arc<RequestMetrics>,
    messages: mpsc::Sender<Message>,
    mut ended: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(COUNT_INTERVAL) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
        if messages.send(Message::input(Input::Served(requests.answered()))).await.is_err() {
            return;
        }
    }
}

/// Longest wait for the first results of health checks.
const FIRST_CHECKS: Duration = Duration::from_secs(3);
/// Longest wait for rules where the disk has none and another process is to be replaced.
const ARRIVAL: Duration = Duration::from_secs(5);
/// Capacity of the driver's mailbox.
const MAILBOX: usize = 4_096;
/// Events that a slow reader may lag behind.
const EVENTS: usize = 1_024;
/// Interval between updates of the request count.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);
