//! Keeps a limited operator from giving a token a name that another holder already uses.
//!
//! A revocation applies to a name. If two teams shared one, revoking the token of one team would
//! stop the other. Invariant: an issuer can always renew its own token, and the valid ones that
//! it has made.

use tonic::Status;
use tradewind_identity::name::Identity;
use tradewind_identity::token_record::{TokenRecord, TokenState};

use super::identity::Identities;
use super::token_limits::holder_name;

impl Identities {
    /// Refuses a limited operator's new token if its name belongs to a node, or to a valid token of
    /// another issuer. Tokens that were recorded after the new one are ignored, so the first of two
    /// racing tokens wins.
    pub(super) fn check_name(&self, new: &TokenRecord) -> Result<(), Status> {
        let Identity { name, issuers, .. } = &new.identity;
        if issuers.is_empty() || new.issuer == *name {
            return Ok(());
        }

        // Collect the other tokens, except those that were recorded later.
        let recorded = self.written(&new.id());
        let mut tokens = self.tokens();
        tokens.retain(|token| token.serial != new.serial);
        tokens.retain(|token| recorded.is_none() || self.written(&token.id()) <= recorded);

        // Find the issuers that already use the name. They may use it again.
        let owners: Vec<Vec<&str>> = tokens
            .iter()
            .filter(|token| !token.is_of_group())
            .filter_map(|token| Some((token, issuers_of(name, &token.identity)?)))
            .filter(|(token, _)| self.token_state(token) == TokenState::Valid)
            .map(|(_, issuers)| issuers)
            .collect();
        let own: Vec<&str> = issuers.iter().map(|issuer| issuer.name.as_str()).collect();
        if owners.contains(&own) {
            return Ok(());
        }

        // Refuse a name of another issuer or of a node. Also refuse the names of the new token's
        // own issuers: a valid token may have no record, so `owners` may miss them.
        let is_taken = !owners.is_empty()
            || own.contains(&name.as_str())
            || self.is_node_name(&holder_name(name)?, &tokens);
        if is_taken {
            return Err(Status::already_exists(format!(
                "the name {name} is already used by a node or by another issuer's token, and \
                 `tradewind revoke {name}` would revoke both; choose another name, such as \
                 {}-{name}",
                new.issuer
            )));
        }
        Ok(())
    }
}

/// Returns the issuers that precede `name` in a token's chain, where `name` is the holder or one of
/// the issuers. Returns `None` if it is neither, so that revoking `name` would not revoke the
/// token.
fn issuers_of<'a>(name: &str, token: &'a Identity) -> Option<Vec<&'a str>> {
    let issuers = token.issuers.iter().map(|issuer| issuer.name.as_str());
    let before: Vec<&str> = issuers.take_while(|issuer| *issuer != name).collect();
    (before.len() < token.issuers.len() || token.name == name).then_some(before)
}
