//! The service that receives the heartbeats of `sync`.

use tonic::{Request, Response, Status};
use tradewind_control::messages::sync_source::read_heartbeat;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::protocol::sync_source::Marker;
use tradewind_proto::v1::sync_service_server::SyncService;
use tradewind_proto::v1::{SendHeartbeatRequest, SendHeartbeatResponse};

use super::permissions::CallerPermissions;
use super::{Reply, status};
use crate::fleet::state::FleetState;
use crate::records::LedgerRecords;

pub(super) struct SyncHeartbeats {
    pub(super) records: ErasedArc<LedgerRecords>,
    pub(super) fleet: ErasedArc<FleetState>,
}

#[tonic::async_trait]
impl SyncService for SyncHeartbeats {
    async fn send_heartbeat(
        &self,
        request: Request<SendHeartbeatRequest>,
    ) -> Reply<SendHeartbeatResponse> {
        let permissions = CallerPermissions::of(&request);
        let report = read_heartbeat(request.into_inner()).map_err(status::malformed)?;
        let owner = Marker::Owner.id(&report.heartbeat.prefix);
        let owner = owner.ok_or_else(|| Status::invalid_argument("invalid prefix"))?;

        let view = self.records.view();
        permissions.check_access(&view.ledger, &owner)?;

        let markers = self.fleet.heartbeats.record(&report, &view.ledger);
        let markers = markers.map_err(|full| Status::resource_exhausted(full.to_string()))?;
        let owns_prefix = markers.is_owned_by(&report.heartbeat.source);
        let is_registered = owns_prefix && markers.registered.is_some();

        self.fleet.heartbeats.pass_on(report);
        Ok(Response::new(SendHeartbeatResponse { owns_prefix, is_registered }))
    }
}
