//! What the ledger keeps of a token, so that operators can see which tokens exist.
//!
//! Invariant: a record holds no secret, and no token needs its record to be valid or to be refused.

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::marks::{record_of_token, retirement_of_key, revocation_of_person};
use tradewind_model::moment::WallTime;
use tradewind_model::words;

use super::grant::Grant;
use super::group_token::GroupToken;
use super::name::{Identity, Role};

/// A token that was issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRecord {
    /// Distinguishes the tokens of one holder.
    pub serial: u64,
    /// Its holder, role and limits. The token of a group has the name of the group.
    pub identity: Identity,
    /// The networks from which the token of a group may be used.
    pub networks: Vec<String>,
    /// Who made it; empty for somebody with the cluster's shared token.
    pub issuer: String,
    /// `Identity::issued` of the token with which it was made.
    pub issuer_issued: WallTime,
    pub expires: WallTime,
    /// The cluster key that signed it.
    pub cluster_key: PublicKey,
    /// The public half of the key with which it signs rules at nodes.
    pub writer_key: Option<PublicKey>,
}

words! {
    /// What has become of a token.
    pub enum TokenState {
        /// It can be used.
        Valid = "valid",
        /// A node has joined under the name of this join token.
        Used = "used",
        /// Its holder or an issuer was revoked, or its cluster key was retired.
        Revoked = "revoked",
        /// Its time is over.
        Expired = "expired",
    }
}

impl TokenRecord {
    /// The record of the token of a person, a program or one node.
    pub fn of(grant: &Grant, issuer: Option<&Identity>) -> TokenRecord {
        TokenRecord {
            serial: grant.serial,
            identity: grant.identity.clone(),
            networks: Vec::new(),
            issuer: issuer.map(|it| it.name.clone()).unwrap_or_default(),
            issuer_issued: issuer.map_or(WallTime(0), |it| it.issued),
            expires: grant.expires,
            cluster_key: grant.key,
            writer_key: grant.writer().map(|writer| writer.certificate.key),
        }
    }

    /// The record of the token of a group, which has no serial number of its own.
    pub fn of_group(token: &GroupToken, serial: u64, issuer: Option<&Identity>) -> TokenRecord {
        let group = &token.group;
        let name = group.name.to_string();
        TokenRecord {
            serial,
            identity: Identity { name, ..token.identity(&[], group.token_issued) },
            networks: token.from.iter().map(ToString::to_string).collect(),
            issuer: issuer.map(|it| it.name.clone()).unwrap_or_default(),
            issuer_issued: issuer.map_or(WallTime(0), |it| it.issued),
            expires: group.token_expires,
            cluster_key: group.token_key,
            writer_key: None,
        }
    }

    /// Its id in the ledger.
    pub fn id(&self) -> RuleId {
        record_of_token(self.serial)
    }

    /// Whether the token is for a group of nodes.
    pub fn is_of_group(&self) -> bool {
        self.identity.group().is_some()
    }

    /// Whether it was made with a token that had been revoked before. Only a restored store that
    /// lacks the revocation allows that.
    pub fn is_of_revoked_issuer(&self, written: impl Fn(&RuleId) -> Option<WallTime>) -> bool {
        let revoked = revocation_of_person(&self.issuer).and_then(|id| written(&id));
        revoked
            .zip(written(&self.id()))
            .is_some_and(|(at, made)| (self.issuer_issued..made).contains(&at))
    }

    /// The state of the token. `written` gives the time of a record of the ledger.
    pub fn state(
        &self,
        written: impl Fn(&RuleId) -> Option<WallTime>,
        now: WallTime,
    ) -> TokenState {
        let identity = &self.identity;
        let is_revoked = match identity.group() {
            Some(group) => group.is_token_revoked(&written),
            None => identity.is_revoked(&written),
        };
        let retired = retirement_of_key(&self.cluster_key).and_then(|id| written(&id));
        let is_for_one_node = identity.role == Role::Node && !self.is_of_group();
        let joined = identity.joining().and_then(|id| written(&id));
        if self.expires <= now {
            TokenState::Expired
        } else if is_revoked || retired.is_some() {
            TokenState::Revoked
        } else if is_for_one_node && joined >= Some(identity.issued) {
            TokenState::Used
        } else {
            TokenState::Valid
        }
    }
}
