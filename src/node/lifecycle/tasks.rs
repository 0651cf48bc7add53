//! Starts the background tasks of a node. Each of them ends with the node.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tradewind_control::port::background;
use tradewind_platform::ticks;
use tradewind_platform::tls::on_demand::Demand;
use tradewind_proxy::listener::threads::ProxyConfig;
use tradewind_proxy::routes::prober::Prober;
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_replication::effects::Input;
use tradewind_telemetry::request_metrics::RequestMetrics;

use crate::auth_loading::loader::AuthLoader;
use crate::certificates::demanded_names;
use crate::certificates::fleet::{FleetCertificateLoader, KeySources};
use crate::driver::control_clients::ControlClients;
use crate::error::NodeError;
use crate::file_edits::FileEdits;
use crate::fleet_addresses::FleetAddresses;
use crate::joining::provisional::Provisional;
use crate::joining::renewal::Renewal;
use crate::message::DriverMessage;
use crate::options::NodeOptions;
use crate::peers::client::PeerClient;
use crate::peers::{bucket_levels, names, parent_list, priors, relay_hints};
use crate::reports::own_certificates::OwnCertificates;
use crate::reports::relay_problems::RelayProblems;
use crate::reports::traffic_summary::Summarizer;
use crate::reports::{limit_reports, traffic_summary};
use crate::traffic::parent_table::ParentTable;
use crate::traffic::path_prober::PathProber;
use crate::traffic::{levels_file, options};
use crate::{peer_server, rules_file};

/// Starts the tasks that supply the traffic threads with health checks, certificates,
/// authentication data and relays.
///
/// Health checks end only when `served` is dropped, so they continue while the node drains.
pub(super) fn start_traffic_tasks(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    proxy: &ProxyConfig,
    clients: &ControlClients,
    served: &watch::Sender<()>,
    over: &watch::Receiver<bool>,
) -> Result<(), NodeError> {
    // Start the health checks of targets.
    let prober = Prober {
        routes: server.routes.clone(),
        policy: proxy.policy.clone(),
        distance: proxy.distance.clone(),
        target_tls: proxy.target_tls.clone(),
        clock: proxy.clock,
        relaying: proxy.relaying.clone(),
    };
    prober.start(served.subscribe()).map_err(NodeError::Thread)?;

    // Keep certificates and authentication data up to date.
    options::watch_files(&options.traffic, &proxy.target_tls, over);
    follow_certificates(options, server, proxy, clients, over);

    let policy = proxy.policy.clone();
    let tls = proxy.target_tls.clone();
    let loader = AuthLoader::new(server.auth_sources.clone(), &options.data, policy, tls);
    background::spawn(loader.run(over.clone()));

    // Track and probe relays and cache parents. Only a node with a certificate can use them.
    if proxy.relaying.identity.is_some() {
        follow_relays(server, &clients.peers, over);
        let parents =
            clients.caches.then(|| follow_parents(options, server, proxy, &clients.peers, over));
        let prober = PathProber::new(
            server.relays.clone(),
            parents,
            proxy.relaying.clone(),
            server.view.clone(),
        );
        background::spawn(prober.run(over.clone()));
    }
    Ok(())
}

/// Learns relays from the neighbours of this node, and stores them.
fn follow_relays(
    server: &peer_server::PeerState,
    peers: &PeerClient,
    over: &watch::Receiver<bool>,
) {
    let relays = server.relays.clone();
    background::spawn(relays.clone().keep_stored(over.clone()));

    let view = server.view.clone();
    let policy = server.policy.clone();
    background::spawn(relay_hints::run(relays, view, peers.clone(), policy, over.clone()));
}

/// Starts the tasks that learn and store the list of cache parents. Returns the table that is built
/// from that list.
fn follow_parents(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    proxy: &ProxyConfig,
    peers: &PeerClient,
    over: &watch::Receiver<bool>,
) -> ParentTable {
    let parents = server.relays.parents.clone();
    let relaying = proxy.relaying.clone();
    let store = proxy.cache_store.clone();
    let table = ParentTable::new(options.id.clone(), parents.clone(), relaying, store, proxy.clock);

    background::spawn(parents.clone().keep_stored(over.clone()));
    let view = server.view.clone();
    let policy = server.policy.clone();
    background::spawn(parent_list::run(parents, view, peers.clone(), policy, over.clone()));
    table
}

/// Starts the tasks that load the fleet's certificates and ACME challenges, and that request
/// on-demand certificates.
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

    let view = server.view.clone();
    let keys = server.sealing_keys.clone();
    let challenges = proxy.challenges.clone();
    let served = (certificates, demand.clone());
    let certificates = FleetCertificateLoader::new(view, keys, challenges, served);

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
pub(super) fn start_tasks(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    targets: &Arc<AddressPolicy>,
    peers: &PeerClient,
    over: watch::Receiver<bool>,
) -> oneshot::Receiver<()> {
    let (read, file_read) = oneshot::channel();
    let clock = server.clock;
    let messages = server.notes.clone();

    if let Some(path) = options.rules.clone() {
        let loader = rules_file::RulesFileLoader {
            path,
            edits: FileEdits::read(&options.data),
            clock,
            view: server.view.clone(),
            messages: messages.clone(),
            state: server.rules_file.clone(),
            hidden_edits: server.page.hidden_edits.clone(),
            hazards: server.page.file_hazards.clone(),
        };
        background::spawn(loader.run(read, over.clone()));
    }

    // Resolve the names of configured peers, and track the fleet's control addresses.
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

    keep_membership(options, server, &over);

    // Gather the dashboard's data, and report this node's neighbours and targets.
    let page = server.page.clone();
    let orchestrators = server.orchestrators.clone();
    background::spawn(page.run(orchestrators, peers.clone(), over.clone()));
    background::spawn(server.page.clone().report_links(messages.clone(), over.clone()));

    background::spawn(server.roles_file.clone().save_changes(over.clone()));

    // Store and exchange the state of shared rate limits.
    let limits = server.shared_limits.clone();
    background::spawn(levels_file::save_regularly(limits.file.clone(), over.clone()));
    background::spawn(bucket_levels::run(limits.clone(), peers.clone(), over.clone()));
    background::spawn(limit_reports::run(limits, peers.clone(), messages.clone(), over.clone()));

    // Ask neighbours for the latencies of unmeasured targets.
    let view = server.view.clone();
    let routes = server.routes.clone();
    let active = server.active.clone();
    background::spawn(priors::run(view, routes, peers.clone(), clock, active, over.clone()));

    // Report traffic summaries and request counts.
    let own = options.joined.as_ref().map(|joined| joined.tls.clone());
    let tls = server.traffic.tls(&server.traffic.listeners());
    let redirects = tls.is_some_and(|tls| tls.redirect_port.is_some());
    let certificates = OwnCertificates::new(&options.traffic, redirects, own);
    background::spawn(traffic_summary::run(
        summarizer(server, certificates, (targets, &options.region)),
        server.page.clone(),
        messages.clone(),
        over.clone(),
    ));

    background::spawn(count_requests(server.requests.clone(), messages, over));
    file_read
}

fn summarizer(
    server: &peer_server::PeerState,
    certificates: OwnCertificates,
    (targets, region): (&Arc<AddressPolicy>, &str),
) -> Summarizer {
    let sources = traffic_summary::SummarySources {
        routes: server.published.clone(),
        requests: server.requests.clone(),
        limiter: server.shared_limits.limiter.clone(),
        auth_sources: server.auth_sources.clone(),
        cache_store: server.cache_store.clone(),
        activator: server.activator.clone(),
        view: server.view.clone(),
        clock: server.clock,
        targets: targets.clone(),
        region: region.to_owned(),
    };
    Summarizer::new(sources, RelayProblems::new(server.relay_access()), certificates)
}

/// Starts certificate renewal and, at a provisional node, the task that gets the first certificate.
fn keep_membership(
    options: &NodeOptions,
    server: &peer_server::PeerState,
    over: &watch::Receiver<bool>,
) {
    let Some(joined) = &options.joined else { return };
    let renewal = Renewal {
        joined: joined.clone(),
        orchestrators: server.orchestrators.clone(),
        view: server.view.clone(),
        driver: server.notes.clone(),
    };
    background::spawn(renewal.run(over.clone()));

    if joined.is_provisional() {
        let provisional = Provisional {
            joined: joined.clone(),
            seeds: options.seeds.clone(),
            view: server.view.clone(),
            driver: server.notes.clone(),
            sealing_keys: server.sealing_keys.clone(),
        };
        background::spawn(provisional.run(over.clone()));
    }
}

/// Periodically sends the number of answered requests to the engine, for its reports.
async fn count_requests(
    requests: Arc<RequestMetrics>,
    messages: mpsc::Sender<DriverMessage>,
    mut ended: watch::Receiver<bool>,
) {
    loop {
        tokio::select! {
            () = ticks::sleep(COUNT_INTERVAL) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
        if messages.send(DriverMessage::input(Input::Served(requests.answered()))).await.is_err() {
            return;
        }
    }
}

const COUNT_INTERVAL: Duration = Duration::from_secs(1);
