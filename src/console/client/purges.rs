//! Client of PurgeService.

use serde_json::Value;

use super::Client;
use crate::console::failure::Failure;
use crate::wire::proto::ListPurgesRequest;
use crate::wire::proto::purge_service_client::PurgeServiceClient;
use crate::wire::purges::request::PurgeFields;
use crate::wire::purges::response::{Purged, listed_json};

impl Client {
    /// Issues purges, and waits for the nodes if `fields` says so.
    pub(crate) async fn purge(&self, fields: PurgeFields) -> Result<Purged, Failure> {
        let mut service = PurgeServiceClient::new(self.channel());
        let answer = service.purge(self.request(fields.message()));
        let answer = self.ask("the purge was not confirmed", answer).await?;
        Purged::from_message(answer).map_err(|error| {
            Failure::failed(format!("the orchestrator's answer cannot be read: {error}"))
        })
    }

    /// The recent purges, as `GET /v1/purges` lists them.
    pub(crate) async fn purges(&self) -> Result<Value, Failure> {
        let mut service = PurgeServiceClient::new(self.channel());
        let answer = service.list_purges(self.request(ListPurgesRequest {}));
        Ok(listed_json(&self.ask("the purges cannot be listed", answer).await?))
    }
}
