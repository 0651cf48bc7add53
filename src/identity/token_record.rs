//! The ledger's records of issued tokens, which let operators see which tokens exist.
//!
//! Invariant: a record holds no secret, and a token's validity never depends on its record.

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::marks::{record_of_token, retirement_of_key, revocation_of_person};
use tradewind_model::moment::WallTime;
use tradewind_model::words;

use super::grant::Grant;
use super::group_token::GroupToken;
use super::name::{Identity, Role};

/// The ledger's record of an issued token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRecord {
    /// Distinguishes the tokens of one holder.
    pub serial: u64,
    /// The token's holder, role and limits. For a group token, the name is the group's name.
    pub identity: Identity,
    /// The networks from which a group token may be used.
    pub networks: Vec<String>,
    /// The name of the token's issuer; empty if the issuer used the cluster's shared token.
    pub issuer: String,
    /// The `Identity::issued` of the issuer's own token.
    pub issuer_issued: WallTime,
    pub expires: WallTime,
    /// The cluster key that signed the token.
    pub cluster_key: PublicKey,
    /// The public half of the key with which the holder signs rules at nodes.
    pub writer_key: Option<PublicKey>,
}

words! {
    /// The current state of an issued token.
    pub enum TokenState {
        Valid = "valid",
        /// A node has joined under the name of this join token.
        Used = "used",
        /// The token's holder or one of its issuers was revoked, or its cluster key was retired.
        Revoked = "revoked",
        Expired = "expired",
    }
}

impl TokenRecord {
    /// Creates the record for the token of a person, a program or a single node.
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

    /// Creates the record for a group token, which has no serial number of its own.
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

    /// The record's id in the ledger.
    pub fn id(&self) -> RuleId {
        record_of_token(self.serial)
    }

    pub fn is_of_group(&self) -> bool {
        self.identity.group().is_some()
    }

    /// Whether the issuer had already been revoked when it issued this token. That can only happen
    /// with a restored store that lacks the revocation.
    pub fn is_of_revoked_issuer(&self, written: impl Fn(&RuleId) -> Option<WallTime>) -> bool {
        let revoked = revocation_of_person(&self.issuer).and_then(|id| written(&id));
        revoked
            .zip(written(&self.id()))
            .is_some_and(|(at, made)| (self.issuer_issued..made).contains(&at))
    }

    /// Returns the token's state. `written` returns the time at which a ledger record was written.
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
