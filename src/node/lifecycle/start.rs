//! Assembles a node: opens its sockets, loads its state, starts its tasks.
//!
//! Client connections wait in the listening sockets until the rules from the disk and from the
//! rules file are active, so no request reaches a node without its rules. Traffic also waits,
//! up to a limit, for the password files, keys and first health checks of those rules.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tradewind_control::port::background;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::own_address::OwnAddress;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_platform::net::sockets::{InheritedSockets, Sockets};
use tradewind_proxy::client_purges::PurgeQueue;
use tradewind_proxy::listener::threads::{ProxyConfig, ProxyHandle};
use tradewind_proxy::routes::prober::first_results;
use tradewind_proxy::routes::sites::Routes;
use tradewind_replication::Engine;
use tradewind_replication::config::{EngineConfig, StoredState, Topology};
use tradewind_replication::effects::Input;
use tradewind_telemetry::clock::Clock;

use super::hot_restart::OldProcess;
use super::ports::{ListeningSockets, takes_only_v6};
use super::serving::DataPlane;
use super::tasks::{start_tasks, start_traffic_tasks};
use crate::blocking::run_blocking;
use crate::certificates::fleet::SealingKeys;
use crate::disk::kept_drain::KeptDrain;
use crate::disk::last_outage::LastOutage;
use crate::driver::control_clients::ControlClients;
use crate::driver::follow::Follow;
use crate::driver::purges::PurgeEffects;
use crate::driver::task;
use crate::driver::task::NodeDriver;
use crate::error::NodeError;
use crate::joined::Joined;
use crate::message::DriverMessage;
use crate::net::address_policy::PeerPolicy;
use crate::options::NodeOptions;
use crate::peers::names;
use crate::reports::dashboard::FleetPage;
use crate::reports::metrics::NodeMetrics;
use crate::reports::problems::NodeProblems;
use crate::reports::process::OwnProcess;
use crate::view::NodeView;
use crate::{Node, disk, peer_server};

impl Node {
    /// Starts a node on the caller's runtime. Traffic runs on threads of its own.
    pub async fn start(options: NodeOptions) -> Result<Node, NodeError> {
        Node::start_with(options, InheritedSockets::default(), None, async {}).await
    }

    /// Starts a node with inherited listening sockets, and closes those that it does not need.
    ///
    /// Fails if the node has no rules while the `old` process, which it would replace, has some.
    /// `prepared` is awaited once the control tasks run, and clients are served only after it
    /// completes.
    pub async fn start_with(
        options: NodeOptions,
        inherited: InheritedSockets,
        old: Option<&OldProcess>,
        prepared: impl Future<Output = ()>,
    ) -> Result<Node, NodeError> {
        options.check()?;
        let ports = ListeningSockets::open(&options, inherited).await?;
        let channel = mpsc::channel(MAILBOX_CAPACITY);
        let opened = open_disk(options.data.clone(), channel.0.clone()).await?;
        Node::assemble(options, ports, opened, channel, old, prepared).await
    }

    async fn assemble(
        options: NodeOptions,
        ports: ListeningSockets,
        opened: disk::OpenedDisk,
        (messages, mailbox): (mpsc::Sender<DriverMessage>, mpsc::Receiver<DriverMessage>),
        old: Option<&OldProcess>,
        prepared: impl Future<Output = ()>,
    ) -> Result<Node, NodeError> {
        let ListeningSockets { listener, peer, peer_socket, sockets, http3, inherited } = ports;
        let clock = Clock::new();
        let disk = opened.disk;
        let (ended, over) = watch::channel(false);

        let [seeds, fixed] = [&options.seeds, &options.neighbours].map(|at| names::literals(at));
        let own = announce_peer_port(&options, peer, takes_only_v6(peer, &peer_socket));

        // Build the route table, the engine and the clients.
        let start = (clock, old.is_some());
        let serving = DataPlane::start(&options, peer, &disk, opened.fallback, &messages, start)?;
        let policy = Arc::new(PeerPolicy::new(own, [&seeds[..], &fixed].concat()));
        let metrics = Arc::<NodeMetrics>::default();

        let config = engine_config(&options, own, opened.key, (seeds, fixed), &sockets);
        let (mut proxy, _served) = serving.proxy(&options, (sockets, http3), clock)?;
        let process = own_process(&options, &config, &serving, clock);
        let engine = new_engine(&options, config, opened.state, clock);
        let view = Arc::new(ArcSwap::from_pointee(NodeView::of(&engine, clock.now())));
        let clients = ControlClients::new(&options, (own, clock), &metrics, &mut proxy, &view);

        let control = ControlState { view, messages: messages.clone(), metrics, policy, process };
        let server =
            ErasedArc::new(peer_state(&options, control, serving, &proxy, &clients, &disk));

        // Start the control tasks.
        start_traffic_tasks(&options, &server, &proxy, &clients, &_served, &over)?;
        crate::readiness::start(&server, &over, old.is_some());
        let certificates = options.control_certificates.clone();
        let peers = peer_server::serve(listener, server.clone(), certificates, over.clone());
        let file_read = start_tasks(&options, &server, &proxy.policy, &clients.peers, over);
        let driver = new_driver(&options, &server, engine, mailbox, clients);
        let driver = background::spawn(driver.run());

        // Accept traffic only once the rules are active.
        let rules_active = rules_active(prepared, file_read, &messages, &server);
        open(inherited, peers, rules_active, old.zip(Some(&*server.published))).await?;
        let proxy = start_traffic(proxy, &server)?;

        Ok(Node { peer, peer_socket, messages, ended, server, disk, proxy, driver, _served })
    }
}

/// The parts of the control plane that the peer port uses.
struct ControlState {
    view: Arc<ArcSwap<NodeView>>,
    messages: mpsc::Sender<DriverMessage>,
    metrics: Arc<NodeMetrics>,
    policy: Arc<PeerPolicy>,
    process: OwnProcess,
}

/// Gathers the state that the peer port and the background tasks share.
fn peer_state(
    options: &NodeOptions,
    ControlState { view, messages, metrics, policy, process }: ControlState,
    serving: DataPlane,
    proxy: &ProxyConfig,
    clients: &ControlClients,
    disk: &disk::Disk,
) -> peer_server::PeerState {
    let clock = proxy.clock;
    let (routes, relays) = (serving.published.clone(), clients.relays.clone());
    let signer = clients.peers.signer.clone();
    let page = FleetPage::new(options, view.clone(), routes, relays, signer, process, clock);

    peer_server::PeerState {
        release: options.release,
        node: options.id.clone(),
        region: options.region.clone(),
        view: view.clone(),
        notes: messages,
        routes: serving.routes,
        auth_sources: serving.auth_sources,
        roles_file: serving.roles_file,
        estimates_file: serving.estimates_file,
        published: serving.published,
        activator: serving.activator,
        active: serving.active,
        clock,
        metrics,
        requests: serving.requests,
        traffic: options.traffic.clone(),
        access_log: options.access_log.clone(),
        policy,
        access: options.access(&view, clock),
        events: broadcast::Sender::new(EVENT_CAPACITY),
        orchestrators: clients.orchestrators.clone(),
        peers: clients.peers.clone(),
        purge_progress: proxy.relaying.purges.clone(),
        cache_store: serving.cache_store,
        disk: disk.clone(),
        rules_file: page.rules_file.clone(),
        page,
        unresolved: names::Unresolved::default(),
        ended: Arc::new(AtomicBool::new(false)),
        bodies: peer_server::RequestResources::default(),
        tls: options.joined.as_ref().map(|joined| joined.tls.clone()),
        joined: options.joined.clone(),
        seed_refusal_logged: Default::default(),
        sealing_keys: SealingKeys::open(&options.data),
        shared_limits: clients.shared_limits.clone(),
        relays: clients.relays.clone(),
    }
}

/// Returns the addresses of the peer port, and tells a joined node's identity about them.
fn announce_peer_port(options: &NodeOptions, peer: SocketAddr, is_only_v6: bool) -> OwnAddress {
    let own = options.own_address(peer, is_only_v6);
    if let Some(joined) = &options.joined {
        joined.set_peer_port(own);
    }
    own
}

fn own_process(
    options: &NodeOptions,
    config: &EngineConfig,
    serving: &DataPlane,
    clock: Clock,
) -> OwnProcess {
    let traffic = &options.traffic;
    let requests = serving.requests.clone();
    OwnProcess::new(config, &traffic.ceilings, &traffic.ports, requests, clock.now())
}

/// Starts the traffic threads, and the task that issues the cache purges that clients request.
fn start_traffic(
    mut proxy: ProxyConfig,
    server: &ErasedArc<peer_server::PeerState>,
) -> Result<ProxyHandle, NodeError> {
    let (purge_queue, purges) = PurgeQueue::new();
    proxy.relaying.purge_queue = Some(Arc::new(purge_queue));
    background::spawn(peer_server::issue_client_purges(server.clone(), purges));

    ProxyHandle::start(proxy).map_err(NodeError::Traffic)
}

/// Creates the driver, which owns the engine and shares the node's state with the peer port.
fn new_driver(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    mut engine: Engine,
    mailbox: mpsc::Receiver<DriverMessage>,
    clients: ControlClients,
) -> NodeDriver {
    let kept_drain = KeptDrain::read(&options.data);
    if kept_drain.is_set() {
        engine.handle(server.clock.now(), Input::Drain(true));
        // Publish the drain now, because the peer port may answer a readiness probe before the
        // driver runs.
        server.view.store(Arc::new(NodeView::of(&engine, server.clock.now())));
    }

    NodeDriver {
        kept_drain,
        last_outage: LastOutage::read(&options.data),
        engine,
        clock: server.clock,
        mailbox,
        messages: server.notes.clone(),
        view: server.view.clone(),
        activator: server.activator.clone(),
        disk: server.disk.clone(),
        policy: server.policy.clone(),
        clients,
        metrics: server.metrics.clone(),
        events: server.events.clone(),
        event_json: peer_server::event_json,
        waiting: task::PendingRequests::default(),
        follow: Follow::default(),
        purges: PurgeEffects::start(
            &options.data,
            server.cache_store.clone(),
            server.purge_progress.clone(),
            server.notes.clone(),
            server.clock,
        ),
        problems: NodeProblems::new(options.rules.is_some()),
        summary_budget: SummaryBudget::of_interval(Duration::ZERO),
        links: None,
    }
}

/// Starts the peer server, and waits until the rules are active. Fails if there are no rules while
/// the `old` process has some.
///
/// An inherited peer port is served only after the wait, and the old process answers on it
/// meanwhile. Otherwise a failed start would lose the requests that it had accepted.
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
        && !run_blocking(|| old.confirm_without_rules())
    {
        return Err(NodeError::NoRules);
    }

    if let Some(peers) = waiting {
        background::spawn(peers);
    }
    Ok(())
}

/// Waits until the rules from the rules file and from the disk are active, for their password
/// files and keys, and for the first results of their health checks.
async fn rules_active(
    prepared: impl Future<Output = ()>,
    file_read: oneshot::Receiver<()>,
    messages: &mpsc::Sender<DriverMessage>,
    server: &peer_server::PeerState,
) {
    prepared.await;
    // Without a rules file the sender is already dropped.
    let _ = file_read.await;

    let (done, settled) = oneshot::channel();
    if messages.send(DriverMessage::Settled(done)).await.is_ok() {
        // Waiting fails only while the node shuts down.
        let _ = settled.await;
    }

    tokio::join!(
        first_results(&server.routes, FIRST_CHECKS_TIMEOUT),
        server.auth_sources.first_loads()
    );
}

/// Whether the route table has any rules. If it is empty, first waits a limited time for rules from
/// an orchestrator or a peer.
async fn has_rules(rules: &ArcSwap<Routes>) -> bool {
    let arrive = async {
        while rules.load().is_empty() {
            tokio::time::sleep(FIRST_RULES_TIMEOUT / 100).await;
        }
    };
    tokio::time::timeout(FIRST_RULES_TIMEOUT, arrive).await.is_ok()
}

fn new_engine(
    options: &NodeOptions,
    config: EngineConfig,
    state: StoredState,
    clock: Clock,
) -> Engine {
    if options.joined.as_ref().is_some_and(Joined::is_provisional) {
        Engine::provisional(config, state, rand::random(), clock.now())
    } else {
        Engine::new(config, state, rand::random(), clock.now())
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
        program_version: options.release.to_string(),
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
    messages: mpsc::Sender<DriverMessage>,
) -> Result<disk::OpenedDisk, NodeError> {
    let opening = tokio::task::spawn_blocking(move || {
        disk::open(&data, move |ticket, done| {
            // The driver may have ended already.
            let _ = messages.blocking_send(DriverMessage::input(Input::Stored { ticket, done }));
        })
    });
    let opened = opening.await.map_err(|_| NodeError::Ended)?;
    opened.map_err(NodeError::Disk)
}

/// Longest wait for the first results of health checks.
const FIRST_CHECKS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new process without stored rules waits for rules during a hot restart.
const FIRST_RULES_TIMEOUT: Duration = Duration::from_secs(5);
/// Capacity of the driver's mailbox.
const MAILBOX_CAPACITY: usize = 4_096;
/// How many events a slow reader of the event stream may lag behind.
const EVENT_CAPACITY: usize = 1_024;
