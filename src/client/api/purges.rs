//! Client of PurgeService.

use serde_json::{Value, json};
use tradewind_control::messages::purges::request::PurgeFields;
use tradewind_control::messages::purges::response::{Purged, listed_json};
use tradewind_proto::convert::Field;
use tradewind_proto::v1::ListPurgesRequest;
use tradewind_proto::v1::purge_service_client::PurgeServiceClient;

use super::OrchestratorClient;
use crate::failure::CommandFailure;

impl OrchestratorClient {
    /// Issues purges, and waits for the nodes if `fields` says so.
    pub async fn purge(&self, fields: PurgeFields) -> Result<Purged, CommandFailure> {
        let mut service = PurgeServiceClient::new(self.channel());
        let answer = service.purge(self.request(fields.to_wire()));
        let answer = self.ask("the orchestrator did not confirm the purge", answer).await?;
        Purged::from_message(answer).map_err(|error| {
            CommandFailure::failed(format!("failed to parse the orchestrator's response: {error}"))
        })
    }

    /// The recent purges, as `GET /v1/purges` lists them.
    pub async fn purges(&self) -> Result<Value, CommandFailure> {
        let mut service = PurgeServiceClient::new(self.channel());
        let answer = service.list_purges(self.request(ListPurgesRequest {}));
        Ok(json!(listed_json(&self.ask("failed to list purges", answer).await?)))
    }
}
