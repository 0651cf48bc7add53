//! Tokens, which state their holder's permissions and are signed by the cluster key.
//!
//! A token is verified by its signature, so the token itself is never stored, only a record of it
//! (`token_record`). A revocation names the holder, and ends all tokens that were issued to that
//! holder before it.
//!
//! Invariant: `Debug` never shows a token. A token names its orchestrator and the cluster key, so
//! that it is only sent to its own cluster.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::{Domain, PrivateKey, PublicKey, Signature};
use tradewind_model::ledger::writer::{WriterCertificate, WriterKey};
use tradewind_model::moment::{WallTime, millis};

use super::group_token::GroupMessage;
use super::name::{Identity, Role, TokenIssuer};

/// The content of a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Grant {
    /// A random number that distinguishes tokens of one holder. No check depends on it.
    pub serial: u64,
    /// The token's holder. The role `Node` makes the token a join token.
    pub identity: Identity,
    pub expires: WallTime,
    /// The lifetime that the token was issued with; zero if the token does not state one.
    pub valid: Duration,
    /// The gRPC port of the orchestrator, `HOST:PORT`.
    pub address: String,
    /// The gRPC addresses of the other orchestrators that were running when a join token was
    /// issued.
    pub other_addresses: Vec<String>,
    /// The cluster key that signed the token.
    pub key: PublicKey,
    /// The key with which the holder signs rules that are written at nodes. A token that cannot
    /// write has none, and any other token may lack it.
    pub signing: Option<SigningKey>,
}

/// The private key with which a token's holder signs rules, and the cluster key's signature that
/// certifies it. See `Grant::writer`.
#[derive(Clone, PartialEq, Eq)]
pub struct SigningKey {
    seed: [u8; 32],
    certified: Signature,
}

/// The wire format of a token, which the cluster key signs.
#[derive(Clone, PartialEq, Message)]
pub(super) struct GrantMessage {
    #[prost(fixed64, tag = "1")]
    pub(super) serial: u64,
    #[prost(string, tag = "2")]
    pub(super) identity: String,
    #[prost(uint64, tag = "3")]
    pub(super) expires_ms: u64,
    #[prost(string, tag = "4")]
    pub(super) address: String,
    #[prost(bytes = "vec", tag = "5")]
    pub(super) key: Vec<u8>,
    #[prost(uint64, tag = "6")]
    pub(super) valid_ms: u64,
    /// The seed of the holder's signing key. This field and `signing_certified` are empty if the
    /// token has no such key.
    #[prost(bytes = "vec", tag = "7")]
    pub(super) signing_seed: Vec<u8>,
    #[prost(bytes = "vec", tag = "8")]
    pub(super) signing_certified: Vec<u8>,
    #[prost(string, repeated, tag = "9")]
    pub(super) other_addresses: Vec<String>,
    /// The content of a group token. If it is set, all other fields except `key` are ignored.
    #[prost(message, optional, tag = "10")]
    pub(super) group: Option<GroupMessage>,
    /// The operators from whose tokens this token derives. They are not encoded in `identity`,
    /// because an unknown parameter there makes a token invalid, while an unknown field is ignored.
    #[prost(message, repeated, tag = "11")]
    pub(super) issuers: Vec<IssuerMessage>,
}

/// The wire format of a `TokenIssuer`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct IssuerMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    issued_ms: u64,
}

/// The error message for a caller whose certificate was revoked. A caller may compare this
/// sentence if the error has no details, so it must not change.
pub const REVOKED_CERTIFICATE: &str = "the certificate was revoked";

/// Why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadToken {
    /// The text is not a token, or has been altered.
    Malformed,
    /// The token was signed by another cluster's key.
    OtherCluster,
    Expired,
    Revoked,
    /// A join token was used for something other than joining.
    ForJoining,
    /// A node wants to join with the token of a person or a program.
    NotForJoining,
    /// The token was sent from another machine in clear text.
    Exposed,
}

impl Grant {
    /// Adds a signing key if the holder may write rules. `seed` must be random.
    pub fn with_signing_key(mut self, seed: [u8; 32], key: &PrivateKey) -> Grant {
        if matches!(self.identity.role, Role::Writer | Role::Operator) {
            let certified = self.certificate(seed).sign(key).signature;
            self.signing = Some(SigningKey { seed, certified });
        }
        self
    }

    /// Returns the key and certificate with which the holder signs writes at a node.
    pub fn writer(&self) -> Option<WriterKey> {
        let SigningKey { seed, certified } = self.signing.clone()?;
        let certificate = WriterCertificate { signature: certified, ..self.certificate(seed) };
        Some(WriterKey { certificate, key: PrivateKey::from_seed(seed) })
    }

    /// Builds the unsigned certificate for the signing key with this seed.
    fn certificate(&self, seed: [u8; 32]) -> WriterCertificate {
        let Identity { cluster, name, writes, hosts, issued, .. } = self.identity.clone();
        WriterCertificate {
            cluster,
            name,
            writes,
            hosts,
            issued,
            expires: self.expires,
            key: PrivateKey::from_seed(seed).public(),
            issuer: self.key,
            signature: Signature([0; 64]),
        }
    }

    /// Signs the grant, and returns the token as text.
    pub fn sign(&self, key: &PrivateKey) -> String {
        let signing = self.signing.as_ref();
        let mut identity = self.identity.clone();
        let issuers = std::mem::take(&mut identity.issuers).into_iter();
        let issuers = issuers.map(|it| IssuerMessage { name: it.name, issued_ms: it.issued.0 });

        let message = GrantMessage {
            serial: self.serial,
            identity: identity.uri(),
            expires_ms: self.expires.0,
            address: self.address.clone(),
            key: self.key.0.to_vec(),
            valid_ms: millis(self.valid),
            signing_seed: signing.map_or_else(Vec::new, |signing| signing.seed.to_vec()),
            signing_certified: signing.map_or_else(Vec::new, |one| one.certified.0.to_vec()),
            other_addresses: self.other_addresses.clone(),
            group: None,
            issuers: issuers.collect(),
        };
        message.sign(key)
    }

    /// Parses a token and verifies its signature with the key that it names. Use `check` to verify
    /// that this key is trusted.
    pub fn parse(token: &str) -> Option<Grant> {
        let (message, key) = GrantMessage::open(token)?;
        Grant::of(message, key)
    }

    /// Converts the wire format. Returns `None` for a group token, which has no single holder.
    pub(super) fn of(message: GrantMessage, key: PublicKey) -> Option<Grant> {
        if message.group.is_some() {
            return None;
        }

        let seed = message.signing_seed.try_into().ok();
        let certified = message.signing_certified.try_into().ok().map(Signature);
        let signing = seed.zip(certified).map(|(seed, certified)| SigningKey { seed, certified });
        let issuers = message.issuers.into_iter();
        let issuers =
            issuers.map(|it| TokenIssuer { name: it.name, issued: WallTime(it.issued_ms) });

        Some(Grant {
            serial: message.serial,
            identity: Identity {
                issuers: issuers.collect(),
                ..Identity::parse(&message.identity)?
            },
            expires: WallTime(message.expires_ms),
            valid: Duration::from_millis(message.valid_ms),
            address: message.address,
            other_addresses: message.other_addresses,
            key,
            signing,
        })
    }

    /// Parses a token, and checks that it belongs to this cluster and has not expired.
    pub fn check(
        token: &str,
        (cluster, keys): (ClusterId, &[PublicKey]),
        now: WallTime,
    ) -> Result<Grant, BadToken> {
        let (message, key) = GrantMessage::open(token).ok_or(BadToken::Malformed)?;
        if message.group.is_some() {
            return Err(BadToken::ForJoining);
        }

        let grant = Grant::of(message, key).ok_or(BadToken::Malformed)?;
        grant.check_validity((cluster, keys), now).map(|()| grant)
    }

    /// Checks that the token belongs to this cluster and has not expired.
    pub fn check_validity(
        &self,
        (cluster, keys): (ClusterId, &[PublicKey]),
        now: WallTime,
    ) -> Result<(), BadToken> {
        if self.identity.cluster != cluster || !keys.contains(&self.key) {
            return Err(BadToken::OtherCluster);
        }
        if self.expires <= now { Err(BadToken::Expired) } else { Ok(()) }
    }

    pub fn is_for_joining(&self) -> bool {
        self.identity.role == Role::Node
    }
}

/// Returns the cluster key that signed a token of any kind, or `None` if the text is not a token.
pub fn cluster_key_of(token: &str) -> Option<PublicKey> {
    GrantMessage::open(token).map(|(_, key)| key)
}

impl GrantMessage {
    /// Signs the message, and returns the token as text.
    pub(super) fn sign(&self, key: &PrivateKey) -> String {
        let mut bytes = self.encode_to_vec();
        let signature = key.sign(Domain::Grant, &bytes);
        bytes.extend_from_slice(&signature.0);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Decodes a token of any kind, and verifies its signature with the key that it names.
    pub(super) fn open(token: &str) -> Option<(GrantMessage, PublicKey)> {
        let bytes = URL_SAFE_NO_PAD.decode(token.trim().strip_prefix(PREFIX)?).ok()?;
        let (signed, signature) = bytes.split_last_chunk::<64>()?;
        let message = GrantMessage::decode(signed).ok()?;
        let key = PublicKey(message.key.as_slice().try_into().ok()?);
        key.verifies(Domain::Grant, signed, &Signature(*signature)).then_some((message, key))
    }
}

impl BadToken {
    pub fn as_str(self) -> &'static str {
        match self {
            BadToken::Malformed => "the token is malformed; check that it was copied in full",
            BadToken::OtherCluster => {
                "the token belongs to another fleet, or was issued with a previous cluster key"
            }
            BadToken::Expired => "the token has expired",
            BadToken::Revoked => "the token was revoked",
            BadToken::ForJoining => {
                "this is a join token, which can only be used with `tradewind node --join`"
            }
            BadToken::NotForJoining => {
                "this is not a join token; create one with `tradewind join-token`"
            }
            BadToken::Exposed => {
                "the token was sent in clear text; use https:// and rotate the token"
            }
        }
    }
}

impl std::fmt::Debug for Grant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Grant({:016x} for {})", self.serial, self.identity)
    }
}

pub const PREFIX: &str = "tw1-";

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> PrivateKey {
        PrivateKey::from_seed([7; 32])
    }

    /// A grant for a writer, which expires at time 1,000.
    fn writer_grant() -> Grant {
        let key = key();
        let cluster = key.public().cluster();
        let identity = Identity {
            cluster,
            role: Role::Writer,
            name: "anna".to_owned(),
            region: String::new(),
            writes: vec!["shop-".to_owned()],
            hosts: Vec::new(),
            issued: WallTime(1),
            issuers: vec![TokenIssuer { name: "lead".to_owned(), issued: WallTime(1) }],
        };
        let (serial, expires) = (9, WallTime(1_000));
        let address = "orch.example:7400".to_owned();
        let valid = Duration::from_millis(999);
        let signing = None;
        let grant = Grant {
            serial,
            identity,
            expires,
            valid,
            address,
            other_addresses: vec!["other.example:7400".to_owned()],
            key: key.public(),
            signing,
        };
        grant.with_signing_key([3; 32], &key)
    }

    fn check(token: &str, now: u64) -> Result<Grant, BadToken> {
        let key = key().public();
        Grant::check(token, (key.cluster(), &[key]), WallTime(now))
    }

    #[test]
    fn grant_with_signing_key_has_valid_writer_certificate() {
        let grant = writer_grant();

        let writer = grant.writer().unwrap();

        assert!(writer.certificate.holds() && writer.certificate.name == "anna");
    }

    #[test]
    fn token_identity_omits_issuers() {
        let token = writer_grant().sign(&key());

        let (message, _) = GrantMessage::open(&token).unwrap();

        assert!(!message.identity.contains("lead"), "issuers have their own field");
    }

    #[test]
    fn access_token_is_valid_until_it_expires() {
        let grant = writer_grant();
        let token = grant.sign(&key());

        assert_eq!(check(&token, 999), Ok(grant));
        assert_eq!(check(&token, 1_000), Err(BadToken::Expired));
    }

    #[test]
    fn tampered_access_token_is_rejected() {
        let token = writer_grant().sign(&key());

        for at in [5, token.len() / 2, token.len() - 2] {
            let other = if &token[at..=at] == "A" { "B" } else { "A" };
            let changed = format!("{}{other}{}", &token[..at], &token[at + 1..]);
            assert_eq!(check(&changed, 999), Err(BadToken::Malformed), "at {at}");
        }
    }

    #[test]
    fn access_token_signed_with_wrong_key_is_rejected() {
        let grant = writer_grant();
        let forger = PrivateKey::from_seed([8; 32]);
        let forged = Grant { key: forger.public(), ..grant.clone() }.sign(&forger);

        assert_eq!(check(&forged, 999), Err(BadToken::OtherCluster));
        assert_eq!(check(&grant.sign(&forger), 999), Err(BadToken::Malformed));
    }

    #[test]
    fn grant_debug_output_does_not_leak_token() {
        let grant = writer_grant();
        let token = grant.sign(&key());

        assert!(!format!("{grant:?}").contains(&token[4..20]));
    }
}
