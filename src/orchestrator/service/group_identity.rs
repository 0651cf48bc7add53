//! The part of the identity service that is about groups: their tokens, joining, renewal, revocation.
//!
//! Only a revocation writes a record, so nodes join and renew also while the store takes no writes.

use std::net::IpAddr;

use tonic::Status;
use tradewind_engine::commits::fence::Fence;
use tradewind_model::group::{GROUP_PREFIX, GroupMembership, GroupName, MAX_NAME_LENGTH};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::network::Network;
use tradewind_platform::identity::group_token::GroupToken;
use tradewind_platform::identity::name::Identity;
use tradewind_proto::v1::{
    CreateGroupTokenRequest, CreateTokenResponse, RevokeGroupRequest, RevokeGroupResponse,
};

use super::identity::{Identities, check_key, check_lengths, lifetime};
use crate::certificates::replacement::{Exposed, replace_all};

/// Networks that one token names.
const MAX_NETWORKS: usize = 64;
/// Bytes of a token, so that it fits into a request to join and into an HTTP header.
const MAX_TOKEN_BYTES: usize = 8 << 10;

impl Identities {
    /// The identity of a node that joins with the token of a group.
    pub(super) fn admit_to_group(
        &self,
        token: &GroupToken,
        public_key: &[u8],
        caller: IpAddr,
    ) -> Result<Identity, Status> {
        let issued = self.cluster.issue_time();
        self.check_group_token(token, caller)?;
        check_key(public_key)?;
        let identity = token.identity(public_key, issued);
        if identity.revocation().is_some_and(|id| self.written(&id).is_some()) {
            let why = format!("{identity} was revoked: start it with an empty data directory");
            return Err(self.refuse_group_token(&why));
        }
        Ok(identity)
    }

    /// The identity in the next certificate of a node of this group. The node keeps its name, and gets
    /// the rights of the token that it shows now.
    pub(super) fn renew_in_group(
        &self,
        node: &Identity,
        group: &GroupName,
        token: &str,
        caller: IpAddr,
    ) -> Result<Identity, Status> {
        let issued = self.cluster.issue_time();
        let token = GroupToken::parse(token);
        let Some(token) = token.filter(|token| token.group.name == *group) else {
            return Err(self.refuse_group_token(&format!(
                "{node} renews its certificate only with a token of group {group}: give it one with \
                 --join"
            )));
        };
        self.check_group_token(&token, caller)?;
        if token.region != node.region {
            return Err(self.refuse_group_token(&format!(
                "the token is for region {:?}, but {node} is in {:?}: give it a token for its \
                 region, or start it with an empty data directory",
                token.region, node.region
            )));
        }
        Ok(Identity { name: node.name.clone(), ..token.identity(&[], issued) })
    }

    fn check_group_token(&self, token: &GroupToken, caller: IpAddr) -> Result<(), Status> {
        let (keys, now) = (self.cluster.valid_keys(), self.records.clock.wall());
        let checked = token.check((self.cluster.id, &keys), |id| self.written(id), caller, now);
        checked.map_err(|why| self.refuse_group_token(&why.to_string()))?;
        match &self.records.view().fence {
            None | Some(Fence::StoreFailed(_)) => Ok(()),
            // The ledger here may lack a revocation. The caller is not trusted with the details.
            Some(_) => Err(Status::unavailable(
                "this orchestrator does not have the fleet's current rules: see `tradewind check`",
            )),
        }
    }

    /// Earlier releases answer every token of a group with UNAUTHENTICATED. Another code lets a node
    /// tell a refusal from an orchestrator that has to be upgraded.
    fn refuse_group_token(&self, why: &str) -> Status {
        self.log_refusal(why);
        Status::permission_denied(why)
    }

    pub(super) fn issue_group_token(
        &self,
        request: CreateGroupTokenRequest,
    ) -> Result<CreateTokenResponse, Status> {
        self.authority()?;
        let CreateGroupTokenRequest { group, region, from, write, valid_ms } = request;
        check_lengths(&region, &write)?;
        let expires = WallTime(self.records.clock.wall().0.saturating_add(valid_ms));
        let token = GroupToken {
            cluster: self.cluster.id,
            group: GroupMembership {
                name: group_name(&group)?,
                token_issued: self.cluster.issue_time(),
                token_expires: expires,
                token_valid: lifetime(valid_ms)?,
                token_key: self.cluster.keys.key.public(),
            },
            region,
            from: networks(&from)?,
            writes: write_prefixes(write)?,
            addresses: self.addresses(),
        };
        let token = token.sign(&self.cluster.keys.key);
        if token.len() > MAX_TOKEN_BYTES {
            let detail = "the token would be too long: name fewer networks and prefixes";
            return Err(Status::invalid_argument(detail));
        }
        Ok(CreateTokenResponse { token, expires_ms: expires.0 })
    }

    pub(super) async fn revoke_whole_group(
        &self,
        request: &RevokeGroupRequest,
        author: &str,
    ) -> Result<RevokeGroupResponse, Status> {
        self.authority()?;
        let group = group_name(&request.group)?;
        let nodes = {
            let followers = self.fleet.followers();
            let running = followers.iter().filter(|node| node.stream.is_some());
            running.filter(|node| node.hello.is_in(&group)).count()
        };
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        if request.tokens_only {
            let record = group.revocation_of_tokens().into_iter().collect();
            self.mark(record, &format!("revoked the tokens of group {group}"), author).await?;
            return Ok(RevokeGroupResponse { nodes, ..RevokeGroupResponse::default() });
        }
        let record = group.revocation().into_iter().collect();
        self.mark(record, &format!("revoked group {group}"), author).await?;
        // Also when no node is known: a token that has leaked gives the keys without a trace.
        let replaced = replace_all(&self.records, &self.cluster, author, "a revoked group").await;
        let Exposed { replaced, uploads } = replaced.map_err(|error| {
            Status::unavailable(format!(
                "group {group} is revoked, but the certificates of the fleet stay in use: {error}"
            ))
        })?;
        let certificates = u32::try_from(replaced).unwrap_or(u32::MAX);
        Ok(RevokeGroupResponse { nodes, certificates, uploads })
    }
}

/// Reads the name of a group in a request.
pub(super) fn group_name(text: &str) -> Result<GroupName, Status> {
    GroupName::parse(text).ok_or_else(|| {
        Status::invalid_argument(format!(
            "the name of a group has 1 to {MAX_NAME_LENGTH} lowercase letters, digits and dashes, \
             and no dash at either end"
        ))
    })
}

fn networks(texts: &[String]) -> Result<Vec<Network>, Status> {
    if texts.len() > MAX_NETWORKS {
        let detail = format!("a token names at most {MAX_NETWORKS} networks");
        return Err(Status::invalid_argument(detail));
    }
    let network = |text: &String| {
        Network::parse(text).ok_or_else(|| {
            Status::invalid_argument(format!("{text:?} is not a network such as 10.1.0.0/16"))
        })
    };
    texts.iter().map(network).collect()
}

/// The prefixes of a token, in which the empty one stands for `*`.
fn write_prefixes(wanted: Vec<String>) -> Result<Vec<String>, Status> {
    // The group takes one place among the prefixes of a certificate.
    let most = limits::WRITE_PREFIXES - 1;
    if wanted.len() > most {
        let detail = format!("the token of a group names at most {most} prefixes");
        return Err(Status::invalid_argument(detail));
    }
    if wanted.iter().any(|prefix| prefix.is_empty() || prefix.starts_with(GROUP_PREFIX)) {
        let detail = "a prefix is empty or begins no rule id: use '*' to allow every rule";
        return Err(Status::invalid_argument(detail));
    }
    Ok(if wanted.iter().any(|prefix| prefix == "*") { vec![String::new()] } else { wanted })
}
