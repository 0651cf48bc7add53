//! Starts and stops one orchestrator, with its store, its commit thread and its ports.
//!
//! There is no global state. Invariant: a control port beyond loopback requires a token.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tradewind_control::port::access::PortAccess;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::explain::Explain;
use tradewind_control::port::token::PortAuthenticator;
use tradewind_control::port::{background, connections};
use tradewind_identity::stream::ControlPortTls;
use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::release::VERSION;
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::relays::{AnnouncedRelays, is_revoked};
use tradewind_platform::net::sockets::InheritedSockets;
use tradewind_platform::tls::store::Certificates;
use tradewind_replication::commits::fence::Fence;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::tracer::{TraceOptions, Tracer};

use super::acme_settings::AcmeSettings;
use super::certificates::reconciler;
use super::command::DriverCommand;
use super::commit::deciding::DecisionState;
use super::commit::driver::CommitDriver;
use super::commit::log_tasks;
use super::commit::log_writer::Sharing;
use super::dependencies::{self, Dependencies};
use super::etcd::address::EtcdOptions;
use super::fleet::others::OtherOrchestrators;
use super::fleet::state::FleetState;
use super::fleet::traffic_intake::TrafficIntake;
use super::fleet::{relays, shared_limits};
use super::http::router;
use super::identity::{self, ClusterIdentity, CredentialVerifier, OwnIdentity};
use super::indexes::rollout_settings::RolloutSetting;
use super::indexes::staged_rules::RolloutIndex;
use super::metrics::Metrics;
use super::on_call::state::OnCall;
use super::on_call::webhook::Webhook;
use super::opening::{self, Start, Storage};
use super::purges::{OrchestratorPurges, PurgeWriter};
use super::records::LedgerRecords;
use super::rollouts;
use super::service::grpc_connection::BOUNDS;
use super::service::peer_orchestrator::listen_to_all;
use super::service::port::serve_grpc;
use super::shared::OrchestratorContext;
use super::store::error::StoreError;
use super::store::node_table::StoredNodes;
use super::store::recent_changes::RecentChanges;
use super::store::{OpenedStore, StoreContents};
use super::view::{LedgerView, PublishedView};
use crate::rules_by_host::RulesByHost;

/// How to run an orchestrator.
#[derive(Clone)]
pub struct OrchestratorOptions {
    /// Where gRPC is served; port 0 takes a free one.
    pub grpc_listen: SocketAddr,
    /// Where HTTP is served; port 0 takes a free one.
    pub http_listen: SocketAddr,
    /// The directory of the store and the key.
    pub data: PathBuf,
    /// The directory of the keys. `None` means the data directory.
    pub keys: Option<PathBuf>,
    /// The store that is shared with other orchestrators. With `None`, the rules are only in the
    /// data directory.
    pub store: Option<EtcdOptions>,
    /// The cluster's display name.
    pub cluster: String,
    /// The token that callers need; required where a port is reachable beyond loopback.
    pub token: Option<String>,
    /// The time between two beacons, the signed heartbeats that show nodes that the orchestrator is
    /// alive.
    pub beacon_interval: Duration,
    /// Where traces of writes are exported. `None` disables the export.
    pub traces: Option<TraceOptions>,
    /// The `HOST` or `HOST:PORT` at which other machines reach this orchestrator. Setting it
    /// creates a CA and enables TLS.
    pub advertise: Option<String>,
    /// The rules that are rolled out in stages by default.
    pub rollouts: Vec<RolloutSetting>,
    /// How certificates for the fleet are ordered. `None` disables ACME.
    pub acme: Option<AcmeSettings>,
    /// The program's version, with its commit if that is known.
    pub release: &'static str,
    /// The handler of `GET /v1/explain`. Without it, that endpoint does not exist.
    pub explain: Option<Explain>,
    /// Certificates of both ports, for browsers and other clients.
    pub control_certificates: Option<Arc<Certificates>>,
    /// The webhook to which errors are posted. `None` disables notifications.
    pub notify: Option<Webhook>,
}

/// A running orchestrator.
pub struct Orchestrator {
    shared: ErasedArc<OrchestratorContext>,
    grpc_addr: SocketAddr,
    http_addr: SocketAddr,
    driver: Option<CommitDriver>,
    tasks: Vec<JoinHandle<()>>,
}

/// Why an orchestrator could not start.
#[derive(Debug, thiserror::Error)]
pub enum OrchestratorError {
    /// A port is reachable beyond loopback, but there is no token.
    #[error(
        "{0} is reachable from other machines and requires authentication; pass --advertise HOST \
         to use certificates, listen on 127.0.0.1, or use --token-file on a trusted network"
    )]
    OpenPort(SocketAddr),
    /// A token that is empty or cannot be sent.
    #[error("the token must be non-empty and contain only visible ASCII characters")]
    BadToken,
    /// The store could not be opened.
    #[error("{0}")]
    Store(StoreError),
    /// A port could not be opened.
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, std::io::Error),
    /// Certificates cannot be ordered with these settings.
    #[error("--acme {0}")]
    Acme(String),
    /// A thread could not be started.
    #[error("cannot start: {0}")]
    Runtime(std::io::Error),
}

impl OrchestratorOptions {
    /// Returns options for an orchestrator on free loopback ports, without a token.
    pub fn local(data: impl Into<PathBuf>) -> OrchestratorOptions {
        let local = SocketAddr::from(([127, 0, 0, 1], 0));
        OrchestratorOptions {
            grpc_listen: local,
            http_listen: local,
            data: data.into(),
            keys: None,
            store: None,
            cluster: "tradewind".to_owned(),
            token: None,
            beacon_interval: Duration::from_secs(1),
            traces: None,
            advertise: None,
            rollouts: Vec::new(),
            acme: None,
            release: VERSION,
            explain: None,
            control_certificates: None,
            notify: None,
        }
    }

    /// Runs the checks with which every start begins, and then reads the files that opening the
    /// store needs. It neither changes nor locks anything, but needs a runtime.
    ///
    /// # Errors
    /// A start would fail with the same error.
    pub fn dry_run(&self) -> Result<(), OrchestratorError> {
        check(self)?;
        opening::dry_run(&self.storage()).map_err(OrchestratorError::Store)
    }

    pub(crate) fn storage(&self) -> Storage {
        Storage {
            data: self.data.clone(),
            keys: self.keys.clone().unwrap_or_else(|| self.data.clone()),
            shared: self.store.clone(),
        }
    }
}

impl Orchestrator {
    /// Opens the store and the ports, and serves.
    ///
    /// # Errors
    /// After an error, nothing is left running.
    pub async fn start(options: OrchestratorOptions) -> Result<Orchestrator, OrchestratorError> {
        Orchestrator::start_with(options, InheritedSockets::default()).await
    }

    /// Starts with inherited listening sockets, and closes the unused ones.
    pub async fn start_with(
        options: OrchestratorOptions,
        mut inherited: InheritedSockets,
    ) -> Result<Orchestrator, OrchestratorError> {
        check(&options)?;

        // Open the ports.
        let grpc = listen(options.grpc_listen, &mut inherited)?;
        let http = listen(options.http_listen, &mut inherited)?;
        for address in inherited.left() {
            tracing::warn!(%address, "closed an inherited socket that does not match any configured listen address");
        }
        let grpc_addr = address(&grpc)?;
        let http_addr = address(&http)?;

        // Open the store.
        let clock = Clock::new();
        let storage = options.storage();
        let start = opening::open(storage.clone(), clock.wall()).await;
        let Start { opened, changes, log } = start.map_err(OrchestratorError::Store)?;
        if opened.is_new {
            let key = storage.keys.join("cluster.key");
            let key = key.display();
            tracing::info!(%key, "created the cluster key; back it up securely");
        }

        // Build the state that all tasks share.
        let (commands, receiver) = mpsc::channel(MAX_QUEUED_COMMANDS);
        let commits = opened.held.commits.clone();
        let tick = opened.held.tick;
        let stored_epoch = Some(commits.ledger().head().epoch);
        let (shared, purge_writer) =
            build_shared(&options, (grpc_addr, clock), &storage, changes, commands, opened)
                .map_err(OrchestratorError::Runtime)?;

        // Start the commit driver.
        let sharing = log.clone().map(|(log, place)| {
            let runtime = Handle::current();
            let commands = shared.records.commands.clone();
            Sharing::new(log, shared.cluster.keys.key.public(), place, runtime, commands)
        });
        let state = DecisionState::with_index(commits, shared.records.view().hosts.clone());
        let driver = CommitDriver::spawn(shared.clone(), state, sharing, tick, receiver)
            .map_err(OrchestratorError::Runtime)?;

        let is_of_previous_key =
            stored_epoch < shared.cluster.trust().first_epoch(&shared.cluster.keys.key.public());
        if log.is_some() || is_of_previous_key {
            // Bring the ledger up to date before serving, because nodes must not follow an
            // incomplete copy.
            drop(shared.records.ask(DriverCommand::CatchUp).await);
        }

        // Start the background tasks, and serve.
        let access = PortAccess::new(shared.cluster.token.clone(), http_addr.ip(), Vec::new());
        let following = log.map(|(log, _)| log_tasks::follow(shared.clone(), log));
        let mut tasks = spawn_tasks(&shared, storage.data);
        let tls = ControlPortTls {
            cluster: shared.cluster.tls.clone(),
            files: options.control_certificates,
        };
        tasks.extend([
            background::spawn(purge_writer.run(shared.stopping.clone())),
            background::spawn(serve_grpc(shared.clone(), options.token, tls.clone(), grpc)),
            background::spawn(serve_http(shared.clone(), access, tls, http)),
        ]);
        if let Some(following) = following {
            tasks.extend([
                background::spawn(following),
                background::spawn(listen_to_all(shared.clone())),
            ]);
        }

        tracing::info!(%grpc_addr, %http_addr, cluster = %shared.cluster.id.short(), "serving");
        Ok(Orchestrator { shared, grpc_addr, http_addr, driver: Some(driver), tasks })
    }

    /// Where gRPC is served.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.grpc_addr
    }

    /// Where HTTP is served.
    pub fn http_addr(&self) -> SocketAddr {
        self.http_addr
    }

    /// The public part of the cluster key, which signs the rules.
    pub fn public_key(&self) -> PublicKey {
        self.shared.cluster.keys.key.public()
    }

    /// The id of the cluster.
    pub fn cluster(&self) -> ClusterId {
        self.shared.cluster.id
    }

    /// Why the orchestrator is fenced and accepts no writes, or `None` if it is not.
    pub fn fenced(&self) -> Option<String> {
        self.shared.records.view().fence.as_ref().map(ToString::to_string)
    }

    pub(crate) fn shared(&self) -> &OrchestratorContext {
        &self.shared
    }

    /// Ends streams, finishes calls in progress, and closes the store.
    pub async fn shutdown(mut self) {
        self.shared.stopping.cancel();
        for mut task in std::mem::take(&mut self.tasks) {
            if timeout(DRAIN_TIMEOUT, &mut task).await.is_err() {
                task.abort();
                drop(task.await);
            }
        }

        drop(self.shared.records.commands.send(DriverCommand::Stop).await);
        let driver = self.driver.take();
        let tracer = self.shared.tracer.clone();
        let end = move || {
            if let Some(driver) = driver {
                driver.join();
            }
            if let Some(tracer) = tracer {
                tracer.flush();
            }
        };
        drop(tokio::task::spawn_blocking(end).await);
    }
}

impl Drop for Orchestrator {
    /// Stops the orchestrator like `shutdown`, but does not wait for calls in progress.
    fn drop(&mut self) {
        self.shared.stopping.cancel();
        drop(self.shared.records.commands.try_send(DriverCommand::Stop));
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Builds the state that the orchestrator's tasks share, and the task that issues purges.
fn build_shared(
    options: &OrchestratorOptions,
    (grpc_addr, clock): (SocketAddr, Clock),
    storage: &Storage,
    changes: RecentChanges,
    commands: mpsc::Sender<DriverCommand>,
    opened: OpenedStore,
) -> std::io::Result<(ErasedArc<OrchestratorContext>, PurgeWriter)> {
    let OpenedStore { store, keys, held: StoreContents { commits, nodes, .. }, .. } = opened;
    let followers = known_followers(nodes, *commits.ledger().signed());
    // Log why writes are blocked. `Unread` is not an error: it only means that an empty store is
    // about to be filled from the shared log.
    if let Some(fence) = commits.fence().filter(|fence| **fence != Fence::Unread) {
        tracing::error!(%fence, "the orchestrator is fenced and is not accepting writes");
    }

    // With an advertised address, open the CA and issue this orchestrator's certificate.
    let cluster = commits.ledger().head().cluster;
    let advertised = options.advertise.as_deref().map(|at| with_port(at, grpc_addr.port()));
    let directories = (&*storage.data, &*storage.keys);
    let times = (identity::issue_time(commits.ledger()), clock.wall());
    let open = |at: &str| OwnIdentity::open(directories, (at, grpc_addr), &keys, times);
    let own_identity = advertised.as_deref().map(open).transpose()?;

    // Publish the ledger, against which the credentials of callers are verified.
    let published =
        Arc::new(PublishedView::new(LedgerView::new(&commits, &RulesByHost::of(commits.ledger()))));
    let verifier = CredentialVerifier {
        cluster,
        trust: commits.trust().clone(),
        current_key: keys.key.public(),
        published: published.clone(),
    };

    let token = PortAuthenticator::new(options.token.as_deref());
    let cluster = ErasedArc::new(ClusterIdentity {
        id: cluster,
        name: options.cluster.clone(),
        keys,
        token: if own_identity.is_some() { token.with_cluster(verifier.clone()) } else { token },
        verifier,
        tls: own_identity.as_ref().map(|own| own.tls.clone()),
        authority: own_identity.map(|own| own.authority),
        advertised,
        grpc_addr,
        clock,
    });

    let (purges, purge_writer) = OrchestratorPurges::open(&storage.data, cluster.clone());
    let rollouts = RolloutIndex::new(options.rollouts.clone());
    let records = LedgerRecords::new(published, store, commands, changes, rollouts, clock);
    let shared = OrchestratorContext {
        records: ErasedArc::new(records),
        fleet: ErasedArc::new(FleetState::new(
            followers,
            TrafficIntake::start()?,
            options.beacon_interval,
            clock,
        )),
        cluster,
        purges,
        others: OtherOrchestrators::new(options.token.clone()),
        on_call: OnCall::open(&storage.data, options.notify.clone()),
        dependencies: Arc::new(Dependencies::new(&storage.data, storage.shared.as_ref())),
        metrics: Metrics::new(),
        tracer: start_tracer(options, clock)?,
        acme: options.acme.clone(),
        acme_status: Arc::default(),
        release: options.release,
        explain: options.explain,
        clock,
        stopping: CancellationToken::new(),
    };
    Ok((ErasedArc::new(shared), purge_writer))
}

/// Starts the tasks that run in the background of every orchestrator.
fn spawn_tasks(shared: &ErasedArc<OrchestratorContext>, data: PathBuf) -> Vec<JoinHandle<()>> {
    let OrchestratorContext { records, fleet, cluster, clock, .. } = &**shared;
    let stopping = || shared.stopping.clone();
    let never_matching = records.never_matching.clone();
    vec![
        background::spawn(beat(shared.clone())),
        background::spawn(super::problem_tasks::run(shared.clone())),
        background::spawn(rollouts::controller::advance_rollouts(
            records.clone(),
            fleet.clone(),
            stopping(),
        )),
        background::spawn(never_matching.follow(records.published.clone(), stopping())),
        background::spawn(
            records.unsafe_rules.clone().follow(records.published.clone(), stopping()),
        ),
        background::spawn(dependencies::watch(shared.dependencies.clone(), *clock, stopping())),
        background::spawn(identity::renew(cluster.clone(), data, stopping())),
        background::spawn(reconciler::run(shared.clone())),
        background::spawn(super::fleet::groups::run(records.clone(), fleet.clone(), stopping())),
        background::spawn(follow_relays(shared.clone(), stopping())),
        background::spawn(shared_limits::run(fleet.shared_limits.clone(), *clock, stopping())),
    ]
}

fn check(options: &OrchestratorOptions) -> Result<(), OrchestratorError> {
    if let Some(acme) = &options.acme {
        if options.advertise.is_none() {
            let why =
                "requires --advertise HOST because private keys are only sent to nodes over TLS";
            return Err(OrchestratorError::Acme(why.to_owned()));
        }
        reconciler::check(acme).map_err(OrchestratorError::Acme)?;
    }

    let open = [options.grpc_listen, options.http_listen];
    let open = open.into_iter().find(|listen| !listen.ip().is_loopback());
    match (&options.token, open) {
        (None, Some(listen)) if options.advertise.is_none() => {
            Err(OrchestratorError::OpenPort(listen))
        }
        (Some(token), _)
            if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) =>
        {
            Err(OrchestratorError::BadToken)
        }
        _ => Ok(()),
    }
}

/// The nodes that the store remembers.
fn known_followers(known: StoredNodes, head: SignedHead) -> Followers {
    let mut followers = Followers::default();
    for hello in known.hellos {
        followers.remember(hello);
    }
    for node in &known.shut_down {
        followers.remember_shut_down(node);
    }
    for node in known.forgotten_relays {
        followers.add_removed_relay(node);
    }

    followers.propagation.committed(head, None);
    followers
}

/// `HOST:PORT`, with this port where none is given.
fn with_port(host: &str, port: u16) -> String {
    let has_port = host.rsplit_once(':').is_some_and(|(_, end)| end.parse::<u16>().is_ok());
    if has_port { host.to_owned() } else { format!("{host}:{port}") }
}

fn start_tracer(
    options: &OrchestratorOptions,
    clock: Clock,
) -> std::io::Result<Option<Arc<Tracer>>> {
    let Some(traces) = &options.traces else { return Ok(None) };
    let resource = vec![
        ("service.name", "tradewind-orchestrator".to_owned()),
        ("service.instance.id", options.cluster.clone()),
        ("service.version", options.release.to_owned()),
    ];
    Tracer::start(traces, resource, clock, Arc::default()).map(Some)
}

/// Sends nodes the addresses of the relays of other regions.
async fn follow_relays(shared: ErasedArc<OrchestratorContext>, stopping: CancellationToken) {
    let relays = || {
        let view = shared.records.view();
        let now = shared.clock.now();
        AnnouncedRelays::of(&shared.fleet.followers(), |node| is_revoked(&view.ledger, node), now)
    };
    relays::run(shared.fleet.relays.clone(), relays, stopping).await;
}

/// Uses an inherited socket of this address, or opens one.
fn listen(
    at: SocketAddr,
    inherited: &mut InheritedSockets,
) -> Result<TcpListener, OrchestratorError> {
    let mut open = || {
        if let Some(socket) = inherited.take(at)?.pop() {
            return TcpListener::from_std(socket);
        }

        let socket = if at.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.bind(at)?;
        socket.listen(BACKLOG)
    };
    open().map_err(|error| OrchestratorError::Listen(at, error))
}

fn address(listener: &TcpListener) -> Result<SocketAddr, OrchestratorError> {
    listener.local_addr().map_err(OrchestratorError::Runtime)
}

/// Makes the driver publish a signed heartbeat (beacon) at each interval.
async fn beat(shared: ErasedArc<OrchestratorContext>) {
    let mut ticks = interval(shared.fleet.beacon_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shared.stopping.cancelled() => return,
        }
        if shared.records.commands.send(DriverCommand::Beat).await.is_err() {
            return;
        }
    }
}

async fn serve_http(
    shared: ErasedArc<OrchestratorContext>,
    access: PortAccess,
    tls: ControlPortTls,
    listener: TcpListener,
) {
    let stopping = shared.stopping.clone();
    let router = router::router(shared, access);
    let (end, ended) = watch::channel(false);
    let mut serving = std::pin::pin!(connections::serve(listener, router, BOUNDS, tls, ended));

    tokio::select! {
        () = serving.as_mut() => return,
        () = stopping.cancelled() => {}
    }

    // Stop the server. This may cut responses off, which is safe because clients notice an
    // incomplete response.
    let _ = end.send(true);
    serving.await;
}

impl fmt::Debug for OrchestratorOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OrchestratorOptions")
            .field("grpc_listen", &self.grpc_listen)
            .field("http_listen", &self.http_listen)
            .field("data", &self.data)
            .field("store", &self.store)
            .field("cluster", &self.cluster)
            .field("token", &self.token.as_ref().map(|_| "(secret)"))
            .field("beacon_interval", &self.beacon_interval)
            .finish()
    }
}

/// The length of the accept queue, which is large because a whole fleet reconnects at once.
const BACKLOG: u32 = 4_096;
/// The capacity of the driver's queue. Callers wait while it is full.
const MAX_QUEUED_COMMANDS: usize = 1_024;
/// How long calls in progress may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
