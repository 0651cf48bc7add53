//! Group tokens, with which any number of nodes join and renew their certificates.
//!
//! A group token has the same envelope as other tokens, with its content in a separate field.
//! The other fields describe an expired token of no cluster, which grants nothing.
//!
//! Invariant: `Debug` never shows a token.

use std::net::IpAddr;
use std::time::Duration;

use prost::Message;
use tradewind_model::ids::{ClusterId, RuleId};
use tradewind_model::ledger::key::{PrivateKey, PublicKey};
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::network::Network;
use tradewind_model::protocol::group::{GroupMembership, GroupName};

use super::grant::{BadToken, Grant, GrantMessage};
use super::name::{Identity, Role};

/// The content of a group token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupToken {
    pub cluster: ClusterId,
    /// The group's name, the token's period of validity, and the cluster key that signed the token.
    pub group: GroupMembership,
    /// The region of the group's nodes; empty if they have none.
    pub region: String,
    /// The networks from which the token may be used. An empty list allows any network.
    pub from: Vec<Network>,
    /// The prefixes of the rule ids that the nodes may write. An empty list allows no rule, and an
    /// empty prefix allows every rule.
    pub writes: Vec<String>,
    /// The gRPC addresses (`HOST:PORT`) of the orchestrators that were running when the token was
    /// issued.
    pub addresses: Vec<String>,
}

/// A token for `tradewind node --join`.
#[derive(Clone, Debug)]
pub enum JoinToken {
    /// A single-use token for one node.
    Node(Box<Grant>),
    /// A token for any number of nodes.
    Group(Box<GroupToken>),
}

/// Why a group token is refused. No state has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRefusal {
    /// The token is malformed, expired or revoked, or belongs to another cluster.
    Token(BadToken),
    /// The token is valid, but was sent from outside its allowed networks.
    Address(IpAddr),
}

/// The part of the wire format that only group tokens have.
#[derive(Clone, PartialEq, Message)]
pub(super) struct GroupMessage {
    #[prost(bytes = "vec", tag = "1")]
    cluster: Vec<u8>,
    #[prost(string, tag = "2")]
    group: String,
    #[prost(string, tag = "3")]
    region: String,
    #[prost(string, repeated, tag = "4")]
    from: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    writes: Vec<String>,
    #[prost(uint64, tag = "6")]
    issued_ms: u64,
    #[prost(uint64, tag = "7")]
    expires_ms: u64,
    #[prost(uint64, tag = "8")]
    valid_ms: u64,
    #[prost(string, repeated, tag = "9")]
    addresses: Vec<String>,
}

impl GroupToken {
    /// Signs the token, and returns it as text.
    pub fn sign(&self, key: &PrivateKey) -> String {
        let group = GroupMessage {
            cluster: self.cluster.0.to_vec(),
            group: self.group.name.to_string(),
            region: self.region.clone(),
            from: self.from.iter().map(ToString::to_string).collect(),
            writes: self.writes.clone(),
            issued_ms: self.group.token_issued.0,
            expires_ms: self.group.token_expires.0,
            valid_ms: millis(self.group.token_valid),
            addresses: self.addresses.clone(),
        };

        let message = GrantMessage {
            identity: placeholder_identity().uri(),
            key: self.group.token_key.0.to_vec(),
            group: Some(group),
            ..GrantMessage::default()
        };
        message.sign(key)
    }

    /// Parses a group token and verifies its signature with the key that it names. Use `check` to
    /// verify that the token is valid.
    pub fn parse(token: &str) -> Option<GroupToken> {
        let (message, key) = GrantMessage::open(token)?;
        GroupToken::of(message.group?, key)
    }

    fn of(message: GroupMessage, key: PublicKey) -> Option<GroupToken> {
        let from = message.from.iter().map(|network| Network::parse(network));
        Some(GroupToken {
            cluster: ClusterId(message.cluster.try_into().ok()?),
            group: GroupMembership {
                name: GroupName::parse(&message.group)?,
                token_issued: WallTime(message.issued_ms),
                token_expires: WallTime(message.expires_ms),
                token_valid: Duration::from_millis(message.valid_ms),
                token_key: key,
            },
            region: message.region,
            from: from.collect::<Option<_>>()?,
            writes: message.writes,
            addresses: message.addresses,
        })
    }

    /// Checks that the token may be used now from the address `caller`, in a cluster that trusts
    /// `keys`. Orchestrators and seed nodes both use this check.
    ///
    /// `written` returns the time at which a ledger record was written.
    pub fn check(
        &self,
        (cluster, keys): (ClusterId, &[PublicKey]),
        written: impl Fn(&RuleId) -> Option<WallTime>,
        caller: IpAddr,
        now: WallTime,
    ) -> Result<(), GroupRefusal> {
        if self.cluster != cluster || !keys.contains(&self.group.token_key) {
            return Err(GroupRefusal::Token(BadToken::OtherCluster));
        }
        if self.group.token_expires <= now {
            return Err(GroupRefusal::Token(BadToken::Expired));
        }
        if self.group.is_token_revoked(written) {
            return Err(GroupRefusal::Token(BadToken::Revoked));
        }

        if !self.from.is_empty() && !self.from.iter().any(|network| network.contains(caller)) {
            return Err(GroupRefusal::Address(caller.to_canonical()));
        }
        Ok(())
    }

    /// The identity of the node that joins with this public key, an uncompressed point of P-256.
    pub fn identity(&self, public_key: &[u8], issued: WallTime) -> Identity {
        let writes = std::iter::once(self.group.to_prefix()).chain(self.writes.iter().cloned());
        Identity {
            cluster: self.cluster,
            role: Role::Node,
            name: self.group.name.node_name(public_key),
            region: self.region.clone(),
            writes: writes.collect(),
            hosts: Vec::new(),
            issued,
            issuers: Vec::new(),
        }
    }
}

impl JoinToken {
    /// Parses a node or group join token, and verifies its signature with the key that it names.
    pub fn parse(token: &str) -> Option<JoinToken> {
        JoinToken::read(token).ok()
    }

    /// Parses a join token like `parse`, but returns the reason for a failure.
    pub fn read(token: &str) -> Result<JoinToken, BadToken> {
        let (message, key) = GrantMessage::open(token).ok_or(BadToken::Malformed)?;
        if let Some(group) = message.group {
            let token = GroupToken::of(group, key).ok_or(BadToken::Malformed)?;
            return Ok(JoinToken::Group(Box::new(token)));
        }

        let grant = Grant::of(message, key).ok_or(BadToken::Malformed)?;
        if !grant.is_for_joining() {
            return Err(BadToken::NotForJoining);
        }
        Ok(JoinToken::Node(Box::new(grant)))
    }

    /// The addresses (`HOST:PORT`) of the token's orchestrators. The first orchestrator issued the
    /// token.
    pub fn addresses(&self) -> Vec<String> {
        match self {
            JoinToken::Node(grant) => {
                std::iter::once(&grant.address).chain(&grant.other_addresses).cloned().collect()
            }
            JoinToken::Group(token) => token.addresses.clone(),
        }
    }
}

impl std::fmt::Display for GroupRefusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            GroupRefusal::Token(bad @ (BadToken::Expired | BadToken::Revoked)) => {
                write!(f, "{}; create a new one with `tradewind join-token --group`", bad.as_str())
            }
            GroupRefusal::Token(bad) => f.write_str(bad.as_str()),
            GroupRefusal::Address(caller) => write!(
                f,
                "the token cannot be used from {caller}; create a token whose --from includes this \
                 address"
            ),
        }
    }
}

/// The identity in the envelope of a group token. It is part of the signed bytes.
///
/// A node that ignores the group field refuses to start, with the message "this is the token of
/// reader NAME, and no join token". The name is chosen so that this message explains the real cause.
fn placeholder_identity() -> Identity {
    Identity {
        cluster: ClusterId([0; 32]),
        role: Role::Reader,
        name: "(upgrade: this release knows no groups)".to_owned(),
        region: String::new(),
        writes: Vec::new(),
        hosts: Vec::new(),
        issued: WallTime(0),
        issuers: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const ISSUED: u64 = 100;
    const EXPIRES: u64 = 1_000;

    fn key() -> PrivateKey {
        PrivateKey::from_seed([7; 32])
    }

    fn token() -> GroupToken {
        GroupToken {
            cluster: key().public().cluster(),
            group: GroupMembership {
                name: GroupName::parse("edge").unwrap(),
                token_issued: WallTime(ISSUED),
                token_expires: WallTime(EXPIRES),
                token_valid: Duration::from_millis(900),
                token_key: key().public(),
            },
            region: "fra".to_owned(),
            from: vec![Network::parse("10.1.0.0/16").unwrap()],
            writes: Vec::new(),
            addresses: vec!["a.example:7400".to_owned(), "b.example:7400".to_owned()],
        }
    }

    /// A ledger with one record.
    fn ledger(record: &str, at: u64) -> impl Fn(&RuleId) -> Option<WallTime> {
        move |id| (id.as_str() == record).then_some(WallTime(at))
    }

    #[test]
    fn group_token_check_enforces_expiry_network_and_revocation() {
        let token = GroupToken::parse(&token().sign(&key())).unwrap();
        assert_eq!(token, self::token());
        let keys = [key().public()];
        let check = |record: &str, at: u64, caller: &str, now: u64| {
            let caller = caller.parse().unwrap();
            token.check((token.cluster, &keys), ledger(record, at), caller, WallTime(now))
        };
        let refused = |bad| Err(GroupRefusal::Token(bad));

        assert_eq!(check("", 0, "::ffff:10.1.255.1", EXPIRES - 1), Ok(()));
        assert_eq!(check("", 0, "10.1.0.1", EXPIRES), refused(BadToken::Expired));
        assert_matches!(check("", 0, "10.2.0.1", 0), Err(GroupRefusal::Address(_)));

        for record in ["tradewind.revoked.group.edge", "tradewind.revoked.group-tokens.edge"] {
            assert_eq!(check(record, ISSUED, "10.1.0.1", 0), refused(BadToken::Revoked));
            assert_eq!(check(record, ISSUED - 1, "10.1.0.1", 0), Ok(()), "made afterwards");
        }
        assert_eq!(check("tradewind.revoked.node.edge", ISSUED, "10.1.0.1", 0), Ok(()));

        let forger = PrivateKey::from_seed([8; 32]);
        assert_eq!(GroupToken::parse(&token.sign(&forger)), None);
        let mut forged = token.clone();
        forged.group.token_key = forger.public();
        let caller = "10.1.0.1".parse().unwrap();
        let checked = forged.check((token.cluster, &keys), |_| None, caller, WallTime(0));
        assert_eq!(checked, refused(BadToken::OtherCluster));
    }

    #[test]
    fn node_certificate_is_revoked_with_group_not_its_tokens() {
        let identity = token().identity(b"key", WallTime(ISSUED + 50));
        let identity = Identity::parse(&identity.uri()).unwrap();
        assert_eq!(identity.group(), Some(token().group));
        assert!(identity.is_revoked(ledger("tradewind.revoked.group.edge", ISSUED)));
        assert!(!identity.is_revoked(ledger("tradewind.revoked.group.edge", ISSUED - 1)));
        assert!(!identity.is_revoked(ledger("tradewind.revoked.group-tokens.edge", u64::MAX)));
        let by_name = format!("tradewind.revoked.node.{}", identity.name);
        assert!(identity.is_revoked(ledger(&by_name, u64::MAX)));
    }

    #[test]
    fn group_token_limits_node_writes_to_listed_prefixes() {
        let may_write = |writes: &[&str], id: &str| {
            let writes = writes.iter().map(ToString::to_string).collect();
            let identity = GroupToken { writes, ..token() }.identity(b"key", WallTime(0));
            Identity::parse(&identity.uri()).unwrap().may_write(id)
        };
        assert!(!may_write(&[], "shop-a"));
        assert!(may_write(&["shop-"], "shop-a") && !may_write(&["shop-"], "blog"));
        assert!(may_write(&[""], "blog"));
    }

    #[test]
    fn group_token_cannot_be_used_as_access_token() {
        let text = token().sign(&key());
        let checked = Grant::check(&text, (token().cluster, &[key().public()]), WallTime(0));
        assert_eq!((Grant::parse(&text), checked), (None, Err(BadToken::ForJoining)));
        let (earlier, _) = GrantMessage::open(&text).unwrap();
        let holder = Identity::parse(&earlier.identity).unwrap();
        assert!(earlier.expires_ms == 0 && holder.role != Role::Node);
        assert_ne!(holder.cluster, token().cluster);
    }
}
