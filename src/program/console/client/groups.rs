//! The calls about groups of nodes. Each is a method of its own, so that an orchestrator of an earlier
//! release refuses it instead of taking the group for a node.

use std::time::Duration;

use tradewind_model::moment::millis;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;

use super::Client;
use crate::console::failure::Failure;

/// The token of a group that is to be made.
pub(crate) struct GroupTokenRequest {
    pub(crate) group: String,
    pub(crate) region: String,
    pub(crate) from: Vec<String>,
    pub(crate) write: Vec<String>,
    pub(crate) valid: Duration,
}

/// What the revocation of a group affected.
pub(crate) struct RevokedGroup {
    /// Its nodes that were connected.
    pub(crate) nodes: u32,
    /// Certificates of the fleet that are replaced.
    pub(crate) certificates: u32,
    /// Uploaded certificates, which the fleet cannot replace.
    pub(crate) uploads: Vec<String>,
    /// Its connected nodes that follow `--drain`.
    pub(crate) drained: u32,
}

/// How many nodes of a group were forgotten, and how many stay.
pub(crate) struct ForgottenGroup {
    pub(crate) forgotten: u32,
    pub(crate) connected: u32,
}

impl Client {
    /// A new token of a group, and when it expires, in milliseconds since 1970.
    pub(crate) async fn create_group_token(
        &self,
        token: GroupTokenRequest,
    ) -> Result<(String, u64), Failure> {
        let GroupTokenRequest { group, region, from, write, valid } = token;
        let valid_ms = millis(valid);
        let request = proto::CreateGroupTokenRequest { group, region, from, write, valid_ms };
        let mut client = IdentityServiceClient::new(self.channel());
        let answer = client.create_group_token(self.request(request)).await;
        let answer = self.about_group("no token was made", answer)?;
        Ok((answer.token, answer.expires_ms))
    }

    /// Refuses the tokens that a group has until now, and unless `tokens_only` its certificates.
    pub(crate) async fn revoke_group(
        &self,
        group: &str,
        tokens_only: bool,
        drain: bool,
    ) -> Result<RevokedGroup, Failure> {
        let request = proto::RevokeGroupRequest { group: group.to_owned(), tokens_only, drain };
        let mut client = IdentityServiceClient::new(self.channel());
        let answer = client.revoke_group(self.request(request)).await;
        let answer = self.about_group(&format!("group {group} was not revoked"), answer)?;
        let proto::RevokeGroupResponse { nodes, certificates, uploads, drained } = answer;
        Ok(RevokedGroup { nodes, certificates, uploads, drained })
    }

    /// Removes the nodes of a group that are not connected from the fleet table.
    pub(crate) async fn forget_group(&self, group: &str) -> Result<ForgottenGroup, Failure> {
        let request = proto::ForgetGroupRequest { group: group.to_owned() };
        let mut client = FleetServiceClient::new(self.channel());
        let answer = client.forget_group(self.request(request)).await;
        let answer = self.about_group(&format!("group {group} cannot be forgotten"), answer)?;
        Ok(ForgottenGroup { forgotten: answer.forgotten, connected: answer.connected })
    }

    fn about_group<T>(
        &self,
        what: &str,
        answer: Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T, Failure> {
        answer.map(tonic::Response::into_inner).map_err(|status| {
            if status.code() != tonic::Code::Unimplemented || !status.message().is_empty() {
                return self.failed(what, &status);
            }
            Failure::failed(format!("{what}: this orchestrator is of a release without groups"))
                .next("upgrade all orchestrators first")
        })
    }
}
