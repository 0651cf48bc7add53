//! The state that the handlers of the peer port share, and their resource limits.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use arc_swap::ArcSwap;
use tokio::sync::{Semaphore, broadcast, mpsc, watch};
use tradewind_control::port::access::PortAccess;
use tradewind_control::port::bodies::BodyMemory;
use tradewind_identity::tls::ControlTls;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::head::Position;
use tradewind_proxy::applied_purges::PurgeProgress;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::routes::auth_sources::AuthSources;
use tradewind_proxy::routes::sites::Routes;
use tradewind_proxy::routes::table::RoutesState;
use tradewind_telemetry::access_log::AccessLog;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::RequestMetrics;

use super::super::activation::Activator;
use super::super::blocking::run_blocking;
use super::super::disk::Disk;
use super::super::message::DriverMessage;
use super::super::subscriber::writes::OrchestratorClients;
use super::super::view::NodeView;
use super::idempotency;
use crate::certificates::fleet::SealingKeys;
use crate::joined::Joined;
use crate::net::address_policy::PeerPolicy;
use crate::peers::client::PeerClient;
use crate::peers::names::Unresolved;
use crate::reports::dashboard::FleetPage;
use crate::reports::metrics::NodeMetrics;
use crate::reports::relay_problems::RelayAccess;
use crate::traffic::estimates_file::EstimatesFile;
use crate::traffic::options::TrafficOptions;
use crate::traffic::relays::KnownRelays;
use crate::traffic::roles_file::RolesFile;
use crate::traffic::shared_limits::NodeSharedLimits;

/// Handles to the parts of a node, shared by the peer port's handlers and the background tasks.
pub(crate) struct PeerState {
    pub(crate) release: &'static str,
    pub(crate) node: NodeId,
    pub(crate) region: String,
    /// The latest snapshot of the engine's state, which the driver publishes.
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    /// The driver's mailbox.
    pub(crate) notes: mpsc::Sender<DriverMessage>,
    /// The mutable routing state, from which route tables are built.
    pub(crate) routes: Arc<Mutex<RoutesState>>,
    /// The route table that requests currently use.
    pub(crate) published: Arc<ArcSwap<Routes>>,
    pub(crate) auth_sources: Arc<AuthSources>,
    pub(crate) roles_file: Arc<RolesFile>,
    pub(crate) estimates_file: EstimatesFile,
    pub(crate) activator: Activator,
    /// The ledger position whose rules are active.
    pub(crate) active: watch::Receiver<Option<Position>>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) requests: Arc<RequestMetrics>,
    pub(crate) traffic: TrafficOptions,
    pub(crate) access_log: Option<Arc<AccessLog>>,
    pub(crate) policy: Arc<PeerPolicy>,
    pub(crate) access: PortAccess,
    /// The engine's events as JSON, for `GET /v1/events`.
    pub(crate) events: broadcast::Sender<Arc<str>>,
    pub(crate) orchestrators: OrchestratorClients,
    pub(crate) peers: PeerClient,
    pub(crate) purge_progress: PurgeProgress,
    pub(crate) cache_store: Arc<CacheStore>,
    pub(crate) disk: Disk,
    /// The status of the rules file: `none`, `ok`, or why it cannot be loaded.
    pub(crate) rules_file: Arc<ArcSwap<String>>,
    pub(crate) unresolved: Unresolved,
    /// Whether the node has begun to shut down.
    pub(crate) ended: Arc<AtomicBool>,
    pub(crate) bodies: RequestResources,
    pub(crate) page: Arc<FleetPage>,
    /// The node's certificate and trusted keys, if the cluster has a CA.
    pub(crate) tls: Option<Arc<ControlTls>>,
    pub(crate) joined: Option<Joined>,
    /// When a refused token at the seed endpoints was last logged.
    pub(crate) seed_refusal_logged: Mutex<Option<Instant>>,
    pub(crate) sealing_keys: SealingKeys,
    pub(crate) shared_limits: NodeSharedLimits,
    pub(crate) relays: KnownRelays,
}

/// Bounds the memory and processor time that requests to the peer port may use.
pub(crate) struct RequestResources {
    pub(super) digests: BodyMemory,
    pub(super) configurations: BodyMemory,
    /// Limits how many expensive responses, such as lists of all rules, are built at once.
    large: Semaphore,
    /// The recent writes that had an `Idempotency-Key`.
    pub(super) answers: Mutex<VecDeque<idempotency::RememberedWrite>>,
}

impl Default for RequestResources {
    fn default() -> Self {
        RequestResources {
            // Allow more digests than one source may open connections, so that it cannot use all of
            // this memory.
            digests: BodyMemory::new(384, DIGEST_BYTES),
            configurations: BodyMemory::new(4, CONFIGURATION_BYTES),
            // Build one large response at a time, to take at most one processor from traffic.
            large: Semaphore::new(1),
            answers: Mutex::default(),
        }
    }
}

impl PeerState {
    /// Returns the state that decides whether this node can use the relays of other regions.
    pub(crate) fn relay_access(&self) -> RelayAccess {
        RelayAccess { region: self.region.clone(), relays: self.relays.clone() }
    }

    /// Builds an expensive response without stalling the control tasks. Only one is built at a
    /// time.
    pub(super) async fn run_expensive<T>(&self, response: impl FnOnce() -> T) -> T {
        // The semaphore is never closed.
        let _turn = self.bodies.large.acquire().await;
        run_blocking(response)
    }
}

/// The size limit for the body of a digest or a usage report.
pub(super) const DIGEST_BYTES: usize = 1 << 20;
/// The size limit for request bodies other than digests and usage reports.
pub(super) const CONFIGURATION_BYTES: usize = 64 << 20;
