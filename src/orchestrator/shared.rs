//! What the driver, the services and the streams of one orchestrator share.
//!
//! No decisions. Locks are held for a few map operations, never across an await.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::acme_settings::AcmeSettings;
use super::command::{Command, DriverError};
use super::dependencies::Dependencies;
use super::fleet::fetches::Fetches;
use super::fleet::orders::Orders;
use super::fleet::others::Others;
use super::fleet::refusals::Refusals;
use super::fleet::relays::FleetRelays;
use super::fleet::shared_limits::SharedLimits;
use super::fleet_document::FleetDocument;
use super::indexes::certificate_records::{CertificateRecords, HeldCertificates, OlderNodes};
use super::indexes::maintenance::Maintenance;
use super::indexes::staged_rules::Rollouts;
use super::metrics::Metrics;
use super::never_matching::NeverMatching;
use super::store::Store;
use super::store::key_file::ClusterKeys;
use super::store::recent_changes::{RecentChange, RecentChanges};
use super::view::Published;
use crate::control_port::token::Token;
use crate::engine::clocks::Clocks;
use crate::engine::colleagues::Colleagues;
use crate::engine::fleet_traffic::FleetTraffic;
use crate::engine::followers::Followers;
use crate::identity::authority::Authority;
use crate::identity::tls::ControlTls;
use crate::model::ids::ClusterId;
use crate::model::moment::WallTime;
use crate::model::trust::Trust;
use crate::telemetry::clock::Clock;
use crate::telemetry::tracer::Tracer;

/// One orchestrator's shared state.
pub(crate) struct Shared {
    pub(crate) published: Published,
    pub(crate) followers: Mutex<Followers>,
    pub(crate) fetches: Fetches,
    pub(crate) refusals: Refusals,
    pub(crate) rollouts: Rollouts,
    pub(crate) changes: RecentChanges,
    pub(crate) maintenance: Maintenance,
    pub(crate) orders: Orders,
    pub(crate) never_matching: NeverMatching,
    pub(crate) metrics: Metrics,
    pub(crate) traffic: Mutex<FleetTraffic>,
    pub(crate) clocks: Mutex<Clocks>,
    pub(crate) document: FleetDocument,
    pub(crate) tracer: Option<Arc<Tracer>>,
    pub(crate) token: Token,
    /// Of a cluster with an authority.
    pub(crate) tls: Option<Arc<ControlTls>>,
    pub(crate) authority: Option<Arc<Authority>>,
    /// Where other machines reach the gRPC port, `HOST:PORT`.
    pub(crate) advertised: Option<String>,
    pub(crate) grpc_addr: SocketAddr,
    pub(crate) store: Arc<Store>,
    pub(crate) keys: ClusterKeys,
    pub(crate) cluster: ClusterId,
    pub(crate) trust: Trust,
    pub(crate) name: String,
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) clock: Clock,
    pub(crate) beacon_interval: Duration,
    /// Bounds the streams of changes for people and programs.
    pub(crate) watchers: Arc<Semaphore>,
    pub(crate) stopping: CancellationToken,
    pub(crate) others: Others,
    pub(crate) colleagues: Mutex<Colleagues>,
    pub(crate) dependencies: Dependencies,
    /// Where this orchestrator orders certificates; none if it does not.
    pub(crate) acme: Option<AcmeSettings>,
    pub(crate) certificate_records: CertificateRecords,
    pub(crate) older_nodes: OlderNodes,
    pub(crate) shared_limits: Arc<SharedLimits>,
    pub(crate) relays: Arc<FleetRelays>,
    /// Why the store takes no writes now, although nothing is wrong with the rules.
    pub(crate) trouble: Mutex<Option<String>>,
}

impl Shared {
    pub(crate) fn followers(&self) -> MutexGuard<'_, Followers> {
        self.followers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why the store takes no writes now, if so.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_trouble(&self, trouble: Option<String>) {
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    /// The commits of the last hour, newest first.
    pub(crate) fn recent_changes(&self) -> Vec<Arc<RecentChange>> {
        self.changes.list(self.clock.wall())
    }

    /// Each host in maintenance, `*` for all, and since when.
    pub(crate) fn hosts_in_maintenance(&self) -> Vec<(String, WallTime)> {
        self.maintenance.hosts(&self.published.load().ledger)
    }

    /// The fleet's certificates, as the newest commit has them.
    pub(crate) fn certificates(&self) -> HeldCertificates {
        self.certificate_records.of(&self.published.load().ledger)
    }

    pub(crate) fn colleagues(&self) -> MutexGuard<'_, Colleagues> {
        self.colleagues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn clocks(&self) -> MutexGuard<'_, Clocks> {
        self.clocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn traffic(&self) -> MutexGuard<'_, FleetTraffic> {
        self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the driver, and waits for its answer.
    pub(crate) async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, DriverError> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.map_err(|_| DriverError::Stopped)?;
        answer.await.map_err(|_| DriverError::Stopped)
    }
}
