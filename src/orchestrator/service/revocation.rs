//! The part of the identity service that revokes names and node groups, and reports the effects.

use std::collections::BTreeSet;

use tonic::Status;
use tradewind_control::messages::token_proto::token_message;
use tradewind_identity::token_record::{TokenRecord, TokenState};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::marks::{
    JOINED, drain_with, revocation_of_node, revocation_of_person, revocation_of_writer,
};
use tradewind_model::protocol::follow::Hello;
use tradewind_model::protocol::group::GroupName;
use tradewind_proto::v1::{RevokeGroupRequest, RevokeGroupResponse, RevokeRequest, RevokeResponse};
use tradewind_rules::syntax::problems::closest;

use super::group_identity::group_name;
use super::identity::Identities;
use super::token_limits::holder_name;
use crate::certificates::replacement::{Exposed, replace_all};
use crate::identity::LOCAL;

/// The maximum number of suggestions for an unknown name.
const MAX_SIMILAR_NAMES: usize = 10;

/// The names that appear in the ledger, in tokens or among the followers.
#[derive(Default)]
struct KnownNames {
    /// All nodes, including those that were shut down or forgotten.
    nodes: BTreeSet<String>,
    /// The holders and issuers of tokens, and all nodes.
    holders: BTreeSet<String>,
    groups: BTreeSet<String>,
}

impl Identities {
    /// Revokes the credentials of any node, person or program with this name, even if the name is
    /// unknown.
    pub(super) async fn revoke_name(
        &self,
        request: &RevokeRequest,
        author: &str,
    ) -> Result<RevokeResponse, Status> {
        let node = holder_name(&request.name)?;
        let name = node.as_str();
        let mut tokens = self.tokens();
        let mut response = self.known_names(&tokens).look_up(&node);

        // Keep only the tokens that are still in effect.
        tokens.retain(|it| matches!(self.token_state(it), TokenState::Valid | TokenState::Used));

        // Write the revocation, for both a node and a person of this name.
        let mut marks = with_drain(revocation_of_node(name), request.drain);
        marks.extend(revocation_of_person(name));
        // Also revoke the signing key of each token that derives from this holder. A write at a
        // node is signed without naming the token's issuers, so revoking the name would not stop
        // it.
        let derives = |token: &TokenRecord| token.identity.issuers.iter().any(|it| it.name == name);
        let writer_keys = tokens.iter().filter(|it| derives(it)).filter_map(|it| it.writer_key);
        marks.extend(writer_keys.filter_map(|key| revocation_of_writer(&key)));

        if request.drain {
            response.drained = self.connected(|it| it.node == node);
        }
        self.mark(marks, &format!("revoked {name}"), author).await?;

        // Report the tokens that the revoked holder has issued.
        tokens.retain(|token| token.issuer == name || derives(token));
        tokens.retain(|token| token.identity.name != name || token.is_of_group());
        response.made = tokens.iter().map(|it| token_message(it, self.token_state(it))).collect();

        if response.is_node {
            (response.certificates, response.uploads) =
                self.replace_exposed_keys(name, "a revoked node", author).await?;
        }
        Ok(response)
    }

    /// Revokes the tokens of a group and, unless `tokens_only` is set, the certificates of its
    /// nodes.
    pub(super) async fn revoke_whole_group(
        &self,
        request: &RevokeGroupRequest,
        author: &str,
    ) -> Result<RevokeGroupResponse, Status> {
        self.authority()?;
        let group = group_name(&request.group)?;
        let nodes = self.connected(|node| node.is_in(&group));

        if request.tokens_only {
            let record = group.revocation_of_tokens().into_iter().collect();
            self.mark(record, &format!("revoked the tokens of group {group}"), author).await?;
            return Ok(RevokeGroupResponse { nodes, ..RevokeGroupResponse::default() });
        }

        let drained = if request.drain { nodes } else { 0 };
        let marks = with_drain(group.revocation(), request.drain);
        self.mark(marks, &format!("revoked group {group}"), author).await?;

        // Replace the certificates' private keys even if no node of the group is known. A leaked
        // token gives access to them without leaving a trace.
        let (certificates, uploads) =
            self.replace_exposed_keys(&format!("group {group}"), "a revoked group", author).await?;
        Ok(RevokeGroupResponse { nodes, certificates, uploads, drained })
    }

    /// Treats the private keys of the fleet's certificates as compromised. Returns how many
    /// certificates are ordered again, and which uploaded certificates are marked as exposed.
    async fn replace_exposed_keys(
        &self,
        revoked: &str,
        who: &str,
        author: &str,
    ) -> Result<(u32, Vec<String>), Status> {
        let replaced = replace_all(&self.records, &self.cluster, author, who).await;
        let Exposed { replaced, uploads } = replaced.map_err(|error| {
            Status::unavailable(format!(
                "{revoked} was revoked, but the fleet's certificates could not be replaced: \
                 {error}"
            ))
        })?;
        Ok((u32::try_from(replaced).unwrap_or(u32::MAX), uploads))
    }

    /// How many of the connected nodes meet a condition.
    fn connected(&self, is_meant: impl Fn(&Hello) -> bool) -> u32 {
        let followers = self.fleet.followers();
        let meant = followers.iter().filter(|node| node.stream.is_some() && is_meant(&node.hello));
        u32::try_from(meant.count()).unwrap_or(u32::MAX)
    }

    /// Whether revoking this name would revoke a node.
    pub(super) fn is_node_name(&self, name: &NodeId, tokens: &[TokenRecord]) -> bool {
        self.known_names(tokens).look_up(name).is_node
    }

    fn known_names(&self, tokens: &[TokenRecord]) -> KnownNames {
        let mut known = KnownNames::default();
        for record in self.records.view().ledger.records_from("", JOINED) {
            known.nodes.extend(record.id.as_str().strip_prefix(JOINED).map(str::to_owned));
        }
        for node in self.fleet.followers().iter() {
            known.nodes.insert(node.hello.node.to_string());
            known.groups.extend(node.hello.group().map(|group| group.name.to_string()));
        }

        known.holders.clone_from(&known.nodes);
        known.holders.insert(LOCAL.to_owned());
        for token in tokens {
            let names = if token.is_of_group() { &mut known.groups } else { &mut known.holders };
            names.insert(token.identity.name.clone());
            if !token.issuer.is_empty() {
                known.holders.insert(token.issuer.clone());
            }
        }
        known
    }
}

impl KnownNames {
    /// Starts a response with whether the name belongs to a node, and with similar names if it is
    /// unknown.
    fn look_up(&self, node: &NodeId) -> RevokeResponse {
        let name = node.as_str();
        if self.holders.contains(name) {
            let is_node = self.nodes.contains(name);
            return RevokeResponse { is_node, ..RevokeResponse::default() };
        }

        let similar = |names: &BTreeSet<String>| {
            let similar = names
                .iter()
                .filter(|known| known.contains(name) || closest(name, &[known.as_str()]).is_some());
            similar.take(MAX_SIMILAR_NAMES).cloned().collect()
        };

        // Recognise a past member of a group by the fixed form of its name, because such a node
        // leaves no record.
        let group = GroupName::suggested_by(node);
        RevokeResponse {
            is_node: group.is_some_and(|group| self.groups.contains(group.as_str())),
            is_unknown: true,
            similar_names: similar(&self.holders),
            similar_groups: similar(&self.groups),
            ..RevokeResponse::default()
        }
    }
}

/// Returns the records that revoke nodes and, if `drain` is set, also drain them.
fn with_drain(revocation: Option<RuleId>, drain: bool) -> Vec<RuleId> {
    let drain = if drain { revocation.as_ref().and_then(drain_with) } else { None };
    revocation.into_iter().chain(drain).collect()
}
