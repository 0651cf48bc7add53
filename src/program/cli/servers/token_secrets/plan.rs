//! Decides from the content of a Secret whether it needs a new token. Does no IO.
//!
//! The Helm chart gives each combination of settings its own key, so that a new pod waits for the
//! token of its settings. A Secret can therefore also hold the tokens of previous settings.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_identity::grant::Grant;
use tradewind_identity::group_token::GroupToken;
use tradewind_identity::name::Role;
use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::limits::WRITE_PREFIXES;
use tradewind_model::moment::{WallTime, millis};

use super::setting::{TokenHolder, TokenPermissions, TokenSecret};

pub(super) const TOKEN_LIFETIME: Duration = Duration::from_hours(90 * 24);
/// A token is renewed when its remaining lifetime falls below this. It therefore stays valid during
/// an outage of the orchestrator of up to this length.
const RENEWAL_MARGIN: Duration = Duration::from_hours(60 * 24);
/// A token of previous settings is removed when its remaining lifetime falls below this. That is a
/// day after its renewal was due, so no orchestrator uses those settings any more.
const REMOVAL_MARGIN: Duration = Duration::from_hours(59 * 24);

/// The parsed contents of a token in a Secret.
pub(super) struct StoredToken {
    pub(super) permissions: TokenPermissions,
    pub(super) cluster: ClusterId,
    signed_by: PublicKey,
    expires: WallTime,
}

/// An update of a Secret: the token to issue, and the keys to remove.
pub(super) struct SecretUpdate {
    /// The permissions of the new token.
    pub(super) permissions: TokenPermissions,
    pub(super) removed_keys: Vec<String>,
}

impl StoredToken {
    /// Parses the token of a group or of a writer. Returns `None` for any other text.
    pub(super) fn parse(text: &str) -> Option<StoredToken> {
        if let Some(GroupToken { cluster, group, region, writes, .. }) = GroupToken::parse(text) {
            let holder = TokenHolder::Group { name: group.name, region };
            // The token of a group stores `*` as an empty prefix.
            let spelt = |prefix: String| if prefix.is_empty() { "*".to_owned() } else { prefix };
            let prefixes = writes.into_iter().map(spelt).collect();
            return Some(StoredToken {
                permissions: TokenPermissions { holder, prefixes, pools: Vec::new() },
                cluster,
                signed_by: group.token_key,
                expires: group.token_expires,
            });
        }

        let Grant { identity, key, expires, .. } =
            Grant::parse(text).filter(|grant| grant.identity.role == Role::Writer)?;
        let pools = identity.pools().map(str::to_owned).collect();
        let ports = identity.ports().map(str::to_owned).collect();
        let holder = TokenHolder::Writer { name: identity.name, ports };
        let permissions = TokenPermissions { holder, prefixes: identity.writes, pools };
        Some(StoredToken { permissions, cluster: identity.cluster, signed_by: key, expires })
    }

    fn lasts(&self, margin: Duration, now: WallTime) -> bool {
        self.expires.0.saturating_sub(now.0) >= millis(margin)
    }
}

/// The change that a Secret with these tokens needs, if any.
pub(super) fn plan(
    setting: &TokenSecret,
    mut stored: BTreeMap<String, StoredToken>,
    cluster_key: PublicKey,
    now: WallTime,
) -> Option<SecretUpdate> {
    let current = stored.remove(&setting.key);
    let mut plan =
        SecretUpdate { permissions: setting.permissions.clone(), removed_keys: Vec::new() };

    // Go through the holder's tokens of previous settings. Remove those that are no longer renewed.
    // A writer's new token inherits the permissions of the others.
    let is_writer = matches!(setting.permissions.holder, TokenHolder::Writer { .. });
    for (key, previous) in stored {
        if previous.permissions.holder.name() != setting.permissions.holder.name() {
            continue;
        }
        if !previous.lasts(REMOVAL_MARGIN, now) {
            plan.removed_keys.push(key);
        } else if previous.signed_by == cluster_key && is_writer {
            inherit(&mut plan.permissions.prefixes, &previous.permissions.prefixes);
            inherit(&mut plan.permissions.pools, &previous.permissions.pools);
        }
    }

    let is_current = current.is_some_and(|token| {
        token.permissions == plan.permissions
            && token.signed_by == cluster_key
            && token.lasts(RENEWAL_MARGIN, now)
    });
    (!is_current).then_some(plan)
}

/// Adds the prefix or pool that a previous token was configured with to `permissions`, so that
/// `sync` can still remove the rules that it wrote there.
///
/// Only the first entry of `previous` was configured. The others were inherited in turn.
fn inherit(permissions: &mut Vec<String>, previous: &[String]) {
    if let Some(configured) = previous.first()
        && !permissions.contains(configured)
        && permissions.len() < WRITE_PREFIXES
    {
        permissions.push(configured.clone());
    }
}
