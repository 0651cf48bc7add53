//! The part of the identity service for node groups: their tokens, joining and renewal.
//!
//! Joining and renewing write no record, so they also work while the store accepts no writes.

use std::net::IpAddr;

use tonic::{Request, Status};
use tradewind_identity::group_token::GroupToken;
use tradewind_identity::name::Identity;
use tradewind_identity::token_record::TokenRecord;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::network::Network;
use tradewind_model::protocol::group::{GROUP_PREFIX, GroupMembership, GroupName, MAX_NAME_LENGTH};
use tradewind_proto::v1::{CreateGroupTokenRequest, CreateTokenResponse};

use super::identity::{Identities, check_key};
use super::token_limits::{check_lengths, lifetime};

/// The maximum number of networks in one token.
const MAX_NETWORKS: usize = 64;
/// The maximum size of a token, which has to fit into a join request and into an HTTP header.
const MAX_TOKEN_BYTES: usize = 8 << 10;

impl Identities {
    /// Checks a group token, and returns the identity of the node that joins with it.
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
            let why =
                format!("{identity} was revoked; restart the node with an empty data directory");
            return Err(self.refuse_group_token(&why));
        }
        Ok(identity)
    }

    /// Returns the identity for the renewed certificate of a group member. The node keeps its name,
    /// and gets the permissions of the token that it presents now.
    pub(super) fn renew_in_group(
        &self,
        node: &Identity,
        group: &GroupName,
        token: &str,
        caller: IpAddr,
    ) -> Result<Identity, Status> {
        let token = GroupToken::parse(token);
        let Some(token) = token.filter(|token| token.group.name == *group) else {
            return Err(self.refuse_group_token(&format!(
                "{node} needs a token for group {group} to renew its certificate; pass one with \
                 --join"
            )));
        };

        self.check_group_token(&token, caller)?;
        if token.region != node.region {
            return Err(self.refuse_group_token(&format!(
                "the token is for region {:?}, but {node} is in {:?}; use a token for the node's \
                 region, or start the node with an empty data directory",
                token.region, node.region
            )));
        }

        // Date the certificate no earlier than its token. Otherwise a revocation could apply to the
        // certificate but not to the token, with which the node would join again.
        let issued = node.issued.max(token.group.token_issued);
        Ok(Identity { name: node.name.clone(), ..token.identity(&[], issued) })
    }

    fn check_group_token(&self, token: &GroupToken, caller: IpAddr) -> Result<(), Status> {
        let keys = self.cluster.valid_keys();
        let now = self.records.clock.wall();
        let checked = token.check((self.cluster.id, &keys), |id| self.written(id), caller, now);
        checked.map_err(|why| self.refuse_group_token(&why.to_string()))
    }

    /// Logs a refusal and returns `PERMISSION_DENIED`, which a node treats as a refusal of its
    /// token.
    fn refuse_group_token(&self, why: &str) -> Status {
        self.log_refusal(why);
        Status::permission_denied(why)
    }

    pub(super) async fn issue_group_token(
        &self,
        request: &Request<CreateGroupTokenRequest>,
    ) -> Result<CreateTokenResponse, Status> {
        self.authority()?;
        let caller = request.extensions().get();
        let issuer = self.admit_issuer(caller).await?;

        let CreateGroupTokenRequest { group, region, from, write, valid_ms } =
            request.get_ref().clone();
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

        let record = TokenRecord::of_group(&token, rand::random(), issuer);
        let token = token.sign(&self.cluster.keys.key);
        if token.len() > MAX_TOKEN_BYTES {
            let detail = "the token would be too long; specify fewer networks and prefixes";
            return Err(Status::invalid_argument(detail));
        }

        self.record_token(&record, caller).await?;
        Ok(CreateTokenResponse { token, expires_ms: expires.0 })
    }
}

pub(super) fn group_name(text: &str) -> Result<GroupName, Status> {
    GroupName::parse(text).ok_or_else(|| {
        Status::invalid_argument(format!(
            "a group name must be 1 to {MAX_NAME_LENGTH} lowercase letters, digits or dashes, and \
             must not start or end with a dash"
        ))
    })
}

fn networks(texts: &[String]) -> Result<Vec<Network>, Status> {
    if texts.len() > MAX_NETWORKS {
        let detail = format!("a token can list at most {MAX_NETWORKS} networks");
        return Err(Status::invalid_argument(detail));
    }

    let network = |text: &String| {
        Network::parse(text).ok_or_else(|| {
            Status::invalid_argument(format!(
                "invalid network {text:?}: expected CIDR notation such as 10.1.0.0/16"
            ))
        })
    };
    texts.iter().map(network).collect()
}

/// Validates the write prefixes of a group token. `*` becomes the empty prefix, which matches every
/// rule.
fn write_prefixes(wanted: Vec<String>) -> Result<Vec<String>, Status> {
    // Reserve one prefix, in which a node's certificate stores the name of its group.
    let most = limits::WRITE_PREFIXES - 1;
    if wanted.len() > most {
        let detail = format!("a group token can list at most {most} prefixes");
        return Err(Status::invalid_argument(detail));
    }

    if wanted.iter().any(|prefix| prefix.is_empty() || prefix.starts_with(GROUP_PREFIX)) {
        let detail =
            "each prefix must be a valid, non-empty rule id prefix; use '*' to allow all rules";
        return Err(Status::invalid_argument(detail));
    }

    Ok(if wanted.iter().any(|prefix| prefix == "*") { vec![String::new()] } else { wanted })
}
