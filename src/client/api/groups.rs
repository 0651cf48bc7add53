//! The calls for node groups.

use tradewind_proto::v1 as proto;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;

use super::OrchestratorClient;
use crate::failure::CommandFailure;

pub type GroupTokenRequest = proto::CreateGroupTokenRequest;

/// What the revocation of a group affected.
pub type RevokedGroup = proto::RevokeGroupResponse;

/// How many nodes of a group were forgotten, and how many stay.
pub type ForgottenGroup = proto::ForgetGroupResponse;

impl OrchestratorClient {
    /// Creates a token for a group. Returns the token and its expiry in milliseconds since 1970.
    pub async fn create_group_token(
        &self,
        request: GroupTokenRequest,
    ) -> Result<(String, u64), CommandFailure> {
        let mut client = IdentityServiceClient::new(self.channel());
        let response = client.create_group_token(self.request(request));
        let created = self.ask("failed to create the token", response).await?;
        Ok((created.token, created.expires_ms))
    }

    /// Revokes all existing tokens of a group. Also revokes its certificates, unless `tokens_only`
    /// is set.
    pub async fn revoke_group(
        &self,
        group: &str,
        tokens_only: bool,
        drain: bool,
    ) -> Result<RevokedGroup, CommandFailure> {
        let request = proto::RevokeGroupRequest { group: group.to_owned(), tokens_only, drain };
        let mut client = IdentityServiceClient::new(self.channel());
        let response = client.revoke_group(self.request(request));
        self.ask(&format!("failed to revoke group {group}"), response).await
    }

    /// Removes the disconnected nodes of a group from the orchestrator's list of nodes.
    pub async fn forget_group(&self, group: &str) -> Result<ForgottenGroup, CommandFailure> {
        let request = proto::ForgetGroupRequest { group: group.to_owned() };
        let mut client = FleetServiceClient::new(self.channel());
        let response = client.forget_group(self.request(request));
        self.ask(&format!("failed to remove the lost nodes of group {group}"), response).await
    }
}
