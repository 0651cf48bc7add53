//! The parts of one orchestrator's state, which its driver, services and tasks share.
//!
//! Code that needs only some parts takes those, and no part knows `OrchestratorContext`. Locks in the parts are
//! held for a few map operations, never across an await.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::explain::Explain;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::tracer::Tracer;

use super::acme_settings::AcmeSettings;
use super::acme_status::AcmeStatus;
use super::dependencies::Dependencies;
use super::fleet::others::OtherOrchestrators;
use super::fleet::state::FleetState;
use super::identity::ClusterIdentity;
use super::metrics::Metrics;
use super::on_call::state::OnCall;
use super::purges::OrchestratorPurges;
use super::records::LedgerRecords;

pub(crate) struct OrchestratorContext {
    pub(crate) records: ErasedArc<LedgerRecords>,
    pub(crate) fleet: ErasedArc<FleetState>,
    pub(crate) cluster: ErasedArc<ClusterIdentity>,
    pub(crate) others: OtherOrchestrators,
    pub(crate) on_call: OnCall,
    pub(crate) purges: Arc<OrchestratorPurges>,
    pub(crate) dependencies: Arc<Dependencies>,
    pub(crate) metrics: Metrics,
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// How this orchestrator orders certificates. `None` if ACME is disabled.
    pub(crate) acme: Option<AcmeSettings>,
    pub(crate) acme_status: Arc<AcmeStatus>,
    pub(crate) release: &'static str,
    pub(crate) explain: Option<Explain>,
    pub(crate) clock: Clock,
    pub(crate) stopping: CancellationToken,
}
