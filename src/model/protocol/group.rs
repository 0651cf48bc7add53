//! Node groups: machines that join with one shared token, and come and go without an operator.
//!
//! A node's certificate lists the prefixes of the rule ids that the node may write. The group is
//! encoded as one more prefix, which matches no rule id. It therefore grants nothing, and is
//! preserved wherever the prefixes are stored, reported or renewed. The encoding is part of signed
//! certificates, so it must not change.

use std::fmt;
use std::time::Duration;

use super::follow::Hello;
use crate::ids::{NodeId, RuleId};
use crate::ledger::key::PublicKey;
use crate::ledger::marks::REVOKED;
use crate::moment::{WallTime, millis};
use crate::reports::expiry::is_ending;

/// How long the orchestrator remembers a lost node of a group.
pub const LOST_RETENTION: Duration = Duration::from_mins(15);
/// The maximum length of a group name. It leaves room for the dash and the key hash that complete a
/// node name.
pub const MAX_NAME_LENGTH: usize = 63 - 1 - KEY_CHARACTERS;
/// The length of the key hash in a node name. Ten characters hold 50 bits.
const KEY_CHARACTERS: usize = 10;
/// Crockford's Base32, which has no letters that look like digits.
const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
/// Marks the entry that encodes a group, among a certificate's writable rule id prefixes. The entry
/// grants nothing, because no rule id contains `@`.
pub const GROUP_PREFIX: &str = "@group:";

/// The name of a group: `[a-z0-9-]{1,52}`, which neither begins nor ends with a dash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupName(String);

/// A node's group and the token that it joined with, as recorded in its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMembership {
    /// The name of the group.
    pub name: GroupName,
    /// When the token was issued, derived from the ledger's timestamps and not from a clock. A
    /// revocation at or after this time invalidates the token.
    pub token_issued: WallTime,
    /// When the token expires.
    pub token_expires: WallTime,
    /// The lifetime that the token was issued with.
    pub token_valid: Duration,
    /// The cluster key that signed the token.
    pub token_key: PublicKey,
}

impl GroupName {
    /// Parses a group name. Returns `None` if the text is invalid.
    pub fn parse(text: &str) -> Option<GroupName> {
        let is_valid = text.len() <= MAX_NAME_LENGTH
            && NodeId::parse(text).is_some()
            && !text.starts_with('-')
            && !text.ends_with('-');
        is_valid.then(|| GroupName(text.to_owned()))
    }

    /// Guesses a node's group from a name in the format of `node_name`. Only a certificate proves
    /// membership, because an operator can give such a name to any node.
    pub fn suggested_by(node: &NodeId) -> Option<GroupName> {
        let (group, hash) = node.as_str().rsplit_once('-')?;
        if hash.len() != KEY_CHARACTERS || !hash.bytes().all(|byte| ALPHABET.contains(&byte)) {
            return None;
        }
        GroupName::parse(group)
    }

    /// The name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of the node that joins this group with this public key.
    pub fn node_name(&self, public_key: &[u8]) -> String {
        let hash = blake3::derive_key("tradewind/node-name/v1", public_key);
        let character = |byte: &u8| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()]);
        let hash: String = hash.iter().take(KEY_CHARACTERS).map(character).collect();
        format!("{self}-{hash}")
    }

    /// The id of the record that revokes the group's earlier tokens, and the certificates issued
    /// for them.
    pub fn revocation(&self) -> Option<RuleId> {
        RuleId::parse(&format!("{REVOKED}group.{self}"))
    }

    /// The id of the record that revokes the group's earlier tokens, but leaves certificates valid.
    pub fn revocation_of_tokens(&self) -> Option<RuleId> {
        RuleId::parse(&format!("{REVOKED}group-tokens.{self}"))
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl GroupMembership {
    /// Parses the membership from a certificate's write prefixes. Returns `None` if the first
    /// prefix encodes no group.
    pub fn among(prefixes: &[String]) -> Option<GroupMembership> {
        let mut parts = prefixes.first()?.strip_prefix(GROUP_PREFIX)?.split(':');
        let name = GroupName::parse(parts.next()?)?;

        let mut number = || parts.next()?.parse::<u64>().ok();
        Some(GroupMembership {
            name,
            token_issued: WallTime(number()?),
            token_expires: WallTime(number()?),
            token_valid: Duration::from_millis(number()?),
            token_key: PublicKey::parse(parts.next()?)?,
        })
    }

    /// Encodes the membership as the first write prefix of a certificate.
    pub fn to_prefix(&self) -> String {
        let GroupMembership { name, token_issued, token_expires, token_valid, token_key } = self;
        let valid = millis(*token_valid);
        format!("{GROUP_PREFIX}{name}:{}:{}:{valid}:{token_key}", token_issued.0, token_expires.0)
    }

    /// Whether the group was revoked after the token was issued. `written` returns the time of a
    /// ledger record.
    pub fn is_revoked(&self, written: impl Fn(&RuleId) -> Option<WallTime>) -> bool {
        self.is_older_than(self.name.revocation(), written)
    }

    /// Whether the join token was revoked, either alone or together with the group's certificates.
    pub fn is_token_revoked(&self, written: impl Fn(&RuleId) -> Option<WallTime>) -> bool {
        self.is_revoked(&written) || self.is_older_than(self.name.revocation_of_tokens(), &written)
    }

    /// Whether the token expires so soon that it should be replaced, or has expired.
    pub fn is_token_ending(&self, now: WallTime) -> bool {
        let begins = WallTime(self.token_expires.0.saturating_sub(millis(self.token_valid)));
        is_ending(begins, self.token_expires, now)
    }

    fn is_older_than(
        &self,
        record: Option<RuleId>,
        written: impl Fn(&RuleId) -> Option<WallTime>,
    ) -> bool {
        record.and_then(|id| written(&id)).is_some_and(|at| at >= self.token_issued)
    }
}

impl Hello {
    /// The node's group, according to its certificate.
    pub fn group(&self) -> Option<GroupMembership> {
        GroupMembership::among(&self.writes)
    }

    /// Whether the node belongs to this group.
    pub fn is_in(&self, group: &GroupName) -> bool {
        self.group().is_some_and(|own| own.name == *group)
    }

    /// Whether the node may write rules at all. A member of a group may do so only if its token
    /// grants a prefix.
    pub fn may_write_rules(&self) -> bool {
        self.group().is_none() || self.writes.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_kind::RecordKind;

    #[test]
    fn invalid_group_names_are_rejected() {
        for wrong in ["", "-a", "a-", "Edge", "a.b", &"a".repeat(MAX_NAME_LENGTH + 1)] {
            assert_eq!(GroupName::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn longest_group_name_yields_valid_node_name() {
        let group = GroupName::parse(&"a".repeat(MAX_NAME_LENGTH)).unwrap();
        let node = NodeId::parse(&group.node_name(b"key")).unwrap();
        assert_eq!(GroupName::suggested_by(&node), Some(group.clone()));
        assert_ne!(group.node_name(b"key"), group.node_name(b"another key"));
    }

    #[test]
    fn group_revocation_ids_are_valid_for_longest_name() {
        let group = GroupName::parse(&"a".repeat(MAX_NAME_LENGTH)).unwrap();
        for record in [group.revocation(), group.revocation_of_tokens()] {
            assert_eq!(record.unwrap().kind(), RecordKind::Revocation);
        }
    }

    #[test]
    fn ordinary_node_name_implies_no_group() {
        for ordinary in ["fra1", "edge-fra-1", "edge-production"] {
            assert_eq!(GroupName::suggested_by(&NodeId::parse(ordinary).unwrap()), None);
        }
    }

    #[test]
    fn group_membership_round_trips_through_rule_prefix() {
        let membership = GroupMembership {
            name: GroupName::parse("edge-fra").unwrap(),
            token_issued: WallTime(5),
            token_expires: WallTime(9_000),
            token_valid: Duration::from_secs(8),
            token_key: PublicKey([0xab; 32]),
        };
        let prefixes = [membership.to_prefix(), "shop-".to_owned()];
        assert_eq!(GroupMembership::among(&prefixes), Some(membership));
        assert_eq!(GroupMembership::among(&prefixes[1..]), None);
        assert_eq!(RuleId::parse(&format!("{}a", prefixes[0])), None);
    }
}
