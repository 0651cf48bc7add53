//! Sets up the data plane: the route table, rule activation, and the traffic threads' settings.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tradewind_control::port::background;
use tradewind_model::ledger::head::Position;
use tradewind_platform::net::sockets::Sockets;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::exchange::shedding::Shedding;
use tradewind_proxy::listener::quic::sockets::Http3Sockets;
use tradewind_proxy::listener::threads::ProxyConfig;
use tradewind_proxy::phases::auth::state::AuthState;
use tradewind_proxy::routes::auth_sources::AuthSources;
use tradewind_proxy::routes::sites::Routes;
use tradewind_proxy::routes::table::RoutesState;
use tradewind_proxy::upstream::relays::Relaying;
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::RequestMetrics;
use tradewind_telemetry::tracer::Tracer;

use crate::activation::{Activator, LocalNode};
use crate::error::NodeError;
use crate::message::DriverMessage;
use crate::options::NodeOptions;
use crate::traffic::cache_upkeep;
use crate::traffic::estimates_file::EstimatesFile;
use crate::traffic::limits::limit_dns_threads;
use crate::traffic::roles_file::RolesFile;
use crate::{disk, fleet_addresses};

/// The state that traffic threads and rule activation share.
pub(super) struct DataPlane {
    pub(super) routes: Arc<Mutex<RoutesState>>,
    pub(super) published: Arc<ArcSwap<Routes>>,
    pub(super) auth_sources: Arc<AuthSources>,
    pub(super) roles_file: Arc<RolesFile>,
    pub(super) estimates_file: EstimatesFile,
    pub(super) activator: Activator,
    pub(super) active: watch::Receiver<Option<Position>>,
    policy: Arc<AddressPolicy>,
    pub(super) requests: Arc<RequestMetrics>,
    pub(super) cache_store: Arc<CacheStore>,
    shedding: Arc<Shedding>,
}

impl DataPlane {
    pub(super) fn start(
        options: &NodeOptions,
        peer: SocketAddr,
        disk: &disk::Disk,
        fallback: disk::Fallbacks,
        messages: &mpsc::Sender<DriverMessage>,
        (clock, is_hot_restart): (Clock, bool),
    ) -> Result<DataPlane, NodeError> {
        // Create the empty route table.
        let requests = Arc::new(RequestMetrics::new(options.traffic.metrics));
        let mut state = RoutesState::new(requests.clone());
        state.limit_expressions(options.traffic.ceilings.expressions());
        state.set_region(&options.region);
        state.set_zone(&options.zone);
        if !options.traffic.listen_relay.is_empty() {
            state.serve_as_relay();
        }
        let published = state.published();
        let auth_sources = state.auth_sources();
        let roles_file =
            Arc::new(RolesFile::open(&options.data, state.elections(), is_hot_restart));
        let routes = Arc::new(Mutex::new(state));
        let estimates_file = EstimatesFile::new(&options.data, routes.clone(), clock);
        if is_hot_restart {
            estimates_file.inherit();
        }

        // Decide which addresses targets may have.
        let loopback = options.loopback_targets();
        let fleet = Arc::new(ArcSwap::from_pointee(fleet_addresses::configured(options)));
        let local_targets = options.local_targets.clone();
        let policy = Arc::new(AddressPolicy { loopback, local_targets, own: vec![peer], fleet });

        // Start the activation thread, which reports its results to the driver.
        let node = LocalNode {
            id: options.id.clone(),
            region: options.region.clone(),
            labels: options.labels.clone(),
            ports: options.traffic.ports.clone(),
            policy: policy.clone(),
        };
        let (active_at, active) = watch::channel::<Option<Position>>(None);
        let driver = messages.clone();
        let activated = move |activated| {
            // The driver may have ended already.
            let _ = driver.blocking_send(DriverMessage::Activated(activated));
        };
        let activator =
            Activator::start(node, disk.clone(), routes.clone(), fallback, active_at, activated)
                .map_err(NodeError::Thread)?;

        let shedding = options.traffic.ceilings.shedding();
        limit_dns_threads();
        Ok(DataPlane {
            routes,
            published,
            auth_sources,
            roles_file,
            estimates_file,
            activator,
            active,
            policy,
            requests,
            cache_store: Arc::new(CacheStore::new(options.traffic.ceilings.cache_memory())),
            shedding,
        })
    }

    /// Builds the configuration of the traffic threads. Also starts the memory watch and the upkeep
    /// of the caches, which end when the returned sender is dropped.
    pub(super) fn proxy(
        &self,
        options: &NodeOptions,
        (sockets, http3): (Sockets, Option<Http3Sockets>),
        clock: Clock,
    ) -> Result<(ProxyConfig, watch::Sender<()>), NodeError> {
        // Start the upkeep of the caches, and the memory watch.
        let (served, last_served) = watch::channel(());
        let ceilings = options.traffic.ceilings;
        background::spawn(cache_upkeep::run(
            self.cache_store.clone(),
            ceilings.memory_limit(),
            clock,
            last_served.clone(),
        ));
        let logins = Arc::<AuthState>::default();
        background::spawn(logins.clone().run_upkeep(clock, last_served.clone()));
        background::spawn(ceilings.watch_memory(self.shedding.clone(), clock, last_served));

        let target_tls = options.traffic.target_tls()?;

        // Start the tracer, if tracing is configured.
        let resource = vec![
            ("service.name", "tradewind".to_owned()),
            ("service.instance.id", options.id.to_string()),
            ("service.version", options.release.to_owned()),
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
            logins,
            metrics: self.requests.clone(),
            access_log: options.access_log.clone(),
            tracer,
            clock,
            bounds: ceilings.bounds(options.traffic_threads),
            shedding: self.shedding.clone(),
            cache_store: self.cache_store.clone(),
            relaying: Relaying::default(),
        };
        Ok((proxy, served))
    }
}
