//! The service that issues and lists purges.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use tradewind_control::messages::purges::request::PurgeRequest;
use tradewind_control::messages::purges::response::{LISTED_PURGES, PurgeError, list_message};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::purge_permissions::limit_purges;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::purge_service_server::PurgeService;

use super::{Reply, status};
use crate::fleet::state::FleetState;
use crate::purges::OrchestratorPurges;
use crate::records::LedgerRecords;

pub(super) struct PurgeCalls {
    pub(super) purges: Arc<OrchestratorPurges>,
    pub(super) records: ErasedArc<LedgerRecords>,
    pub(super) fleet: ErasedArc<FleetState>,
}

#[tonic::async_trait]
impl PurgeService for PurgeCalls {
    async fn purge(&self, request: Request<proto::PurgeRequest>) -> Reply<proto::PurgeResponse> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Trusted);
        let mut request = PurgeRequest::from_message(request.into_inner())
            .map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
        limit_purges(&caller, &mut request.purges).map_err(Status::permission_denied)?;

        match self.purges.issue(request, &self.records, &self.fleet).await {
            Ok(purged) => Ok(Response::new(purged.message())),
            Err(PurgeError::Refused(why)) => Err(Status::resource_exhausted(why.to_string())),
            Err(PurgeError::NotStored(error)) => Err(status::not_stored(&error)),
        }
    }

    async fn list_purges(
        &self,
        _: Request<proto::ListPurgesRequest>,
    ) -> Reply<proto::ListPurgesResponse> {
        Ok(Response::new(list_message(&self.purges.logs(), LISTED_PURGES)))
    }
}
