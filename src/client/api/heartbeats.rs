//! Client of SyncService.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use tonic::Status;
use tradewind_control::messages::sync_source::heartbeat_message;
use tradewind_model::protocol::sync_source::SyncReport;
use tradewind_proto::v1::sync_service_client::SyncServiceClient;

use super::OrchestratorClient;
use super::rules::is_lost;
use crate::failure::CommandFailure;

/// Sends the heartbeats of `tradewind sync`. If the orchestrator stops responding, it switches the
/// wrapped client and all of its clones to another one.
pub struct HeartbeatClient {
    client: OrchestratorClient,
    /// The id of the cluster, with which a fail-over checks that the new orchestrator belongs to
    /// the same fleet. It is fetched in advance, because a dead orchestrator cannot be asked for
    /// it.
    cluster: Option<Bytes>,
}

/// The response to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The sending `sync` process does not own its prefix of rule ids.
    NotOwner,
    /// The sending `sync` process owns its prefix of rule ids, but orchestrators would not report
    /// missing heartbeats.
    Unregistered,
    /// Orchestrators expect further heartbeats.
    Registered,
}

impl HeartbeatClient {
    pub fn new(client: OrchestratorClient) -> HeartbeatClient {
        HeartbeatClient { client, cluster: None }
    }

    pub async fn send(
        &mut self,
        heartbeat: &SyncReport,
    ) -> Result<Acknowledgement, CommandFailure> {
        let mut result = self.send_once(heartbeat).await;
        if result.as_ref().is_err_and(is_lost)
            && let Some(cluster) = &self.cluster
            && self.client.fail_over(cluster).await
        {
            result = self.send_once(heartbeat).await;
        }

        if result.is_ok() && self.cluster.is_none() && !self.client.others.is_empty() {
            self.cluster = timeout(RESPONSE_TIMEOUT, self.client.cluster()).await.ok().flatten();
        }

        result.map_err(|status| self.client.failed("failed to send a heartbeat", &status))
    }

    async fn send_once(&self, heartbeat: &SyncReport) -> Result<Acknowledgement, Status> {
        let request = self.client.request(heartbeat_message(heartbeat));
        let mut service = SyncServiceClient::new(self.client.channel());
        let response = timeout(RESPONSE_TIMEOUT, service.send_heartbeat(request)).await;

        match response.map_err(|_| Status::deadline_exceeded("timed out waiting for a response"))? {
            Ok(response) if response.get_ref().is_registered => Ok(Acknowledgement::Registered),
            Ok(response) if response.get_ref().owns_prefix => Ok(Acknowledgement::Unregistered),
            Ok(_) => Ok(Acknowledgement::NotOwner),
            Err(status) => Err(status),
        }
    }
}

/// The timeout for one heartbeat. It leaves time to fail over to another orchestrator before the
/// default `--heartbeat-timeout` expires.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
