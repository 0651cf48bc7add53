//! Ed25519 keys and signatures over domain-tagged bytes, and the chain from one key to the next.
//!
//! This module does not store keys. Invariant: each kind of statement has its own domain tag, so a
//! signature is never valid for a statement of another kind.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use ed25519_dalek::{Signer, SigningKey, VerifyingKey};

use crate::ids::{ClusterId, Epoch};

/// An Ed25519 public key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

/// An Ed25519 signature.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Signature(pub [u8; 64]);

/// An Ed25519 private key. Its `Debug` output shows only the public key.
#[derive(Clone)]
pub struct PrivateKey(SigningKey);

/// The kind of statement that is signed. Each kind has a tag that prefixes the signed bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    /// A ledger's head.
    Head,
    /// An orchestrator's heartbeat, which consists of its ledger head and a counter.
    Beacon,
    /// A branch point between epochs.
    Branch,
    /// A link from one cluster key to the next.
    Link,
    /// A certificate that permits a node to write overrides.
    Author,
    /// An override, signed by its node.
    Override,
    /// The public key of a certificate authority.
    Authority,
    /// A token.
    Grant,
    /// The certificate of a person who writes rules at nodes.
    Writer,
    /// An override, signed by the person who wrote it.
    Written,
    /// A batch of purges.
    Purge,
    /// A node's traffic summary.
    Summary,
}

impl Domain {
    fn tag(self) -> &'static [u8] {
        match self {
            Domain::Head => b"tradewind/head/v1\0",
            Domain::Beacon => b"tradewind/beacon/v1\0",
            Domain::Branch => b"tradewind/branch/v1\0",
            Domain::Link => b"tradewind/link/v1\0",
            Domain::Author => b"tradewind/author/v1\0",
            Domain::Override => b"tradewind/override/v1\0",
            Domain::Authority => b"tradewind/authority/v1\0",
            Domain::Grant => b"tradewind/grant/v1\0",
            Domain::Writer => b"tradewind/writer/v1\0",
            Domain::Written => b"tradewind/written/v1\0",
            Domain::Purge => b"tradewind/purge/v1\0",
            Domain::Summary => b"tradewind/summary/v1\0",
        }
    }
}

impl PrivateKey {
    /// Derives a key from a seed, which must come from a cryptographic source of randomness.
    pub fn from_seed(seed: [u8; 32]) -> PrivateKey {
        PrivateKey(SigningKey::from_bytes(&seed))
    }

    /// The secret seed, for storing the key in a file.
    pub fn seed(&self) -> [u8; 32] {
        self.0.to_bytes()
    }

    /// The corresponding public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key().to_bytes())
    }

    /// Signs a statement of this domain.
    pub fn sign(&self, domain: Domain, statement: &[u8]) -> Signature {
        Signature(self.0.sign(&tagged(domain, statement)).to_bytes())
    }
}

impl PublicKey {
    /// Whether `signature` is a valid signature of this key over `statement` in `domain`.
    pub fn verifies(&self, domain: Domain, statement: &[u8], signature: &Signature) -> bool {
        let Ok(key) = VerifyingKey::from_bytes(&self.0) else { return false };
        let signature = ed25519_dalek::Signature::from_bytes(&signature.0);
        key.verify_strict(&tagged(domain, statement), &signature).is_ok()
    }

    /// Derives the id of the fleet that has this key as its first cluster key.
    pub fn cluster(&self) -> ClusterId {
        ClusterId(blake3::derive_key("tradewind cluster id v1", &self.0))
    }

    /// Parses 64 hexadecimal digits.
    pub fn parse(text: &str) -> Option<PublicKey> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes()).ok()?;
        bytes.try_into().ok().map(PublicKey)
    }
}

/// One step of key rotation: the old key signs the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLink {
    /// The fleet whose key is rotated.
    pub cluster: ClusterId,
    /// The number of the rotation, starting at 1.
    pub serial: u64,
    /// The key that signs this link.
    pub old: PublicKey,
    /// The key that takes over.
    pub new: PublicKey,
    /// The first epoch that the new key signs. The old key is invalid from this epoch on.
    pub first_epoch: Epoch,
    /// The old key's signature over the link.
    pub signature: Signature,
}

impl KeyLink {
    /// Signs a link from `old` to `new`. `at` holds the link's `cluster`, `serial` and
    /// `first_epoch`.
    pub fn sign(old: &PrivateKey, new: PublicKey, at: (ClusterId, u64, Epoch)) -> KeyLink {
        let (cluster, serial, first_epoch) = at;
        let signature = Signature([0; 64]);
        let link = KeyLink { cluster, serial, old: old.public(), new, first_epoch, signature };
        KeyLink { signature: old.sign(Domain::Link, &link.statement()), ..link }
    }

    /// Whether the old key's signature is valid.
    pub fn holds(&self) -> bool {
        self.old.verifies(Domain::Link, &self.statement(), &self.signature)
    }

    fn statement(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(112);
        bytes.extend_from_slice(&self.cluster.0);
        bytes.extend_from_slice(&self.serial.to_be_bytes());
        bytes.extend_from_slice(&self.new.0);
        bytes.extend_from_slice(&self.first_epoch.0.to_be_bytes());
        bytes
    }
}

fn tagged(domain: Domain, statement: &[u8]) -> Vec<u8> {
    let tag = domain.tag();
    let mut bytes = Vec::with_capacity(tag.len() + statement.len());
    bytes.extend_from_slice(tag);
    bytes.extend_from_slice(statement);
    bytes
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0[..6]))
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0[..6]))
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey(of {:?})", self.public())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_verification_fails_for_wrong_domain_or_message() {
        let key = PrivateKey::from_seed([7; 32]);
        let signature = key.sign(Domain::Head, b"statement");
        assert!(key.public().verifies(Domain::Head, b"statement", &signature));
        assert!(!key.public().verifies(Domain::Beacon, b"statement", &signature));
        assert!(!key.public().verifies(Domain::Head, b"statemenT", &signature));
    }

    #[test]
    fn public_key_round_trips_through_string() {
        let key = PrivateKey::from_seed([7; 32]);
        assert_eq!(PublicKey::parse(&key.public().to_string()), Some(key.public()));
    }

    #[test]
    fn private_key_is_redacted_in_debug_output() {
        let key = PrivateKey::from_seed([0xab; 32]);
        assert!(!format!("{key:?}").contains("abab"));
    }
}
