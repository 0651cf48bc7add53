//! Encrypts the private keys of the fleet's certificates, and the ACME account that orders them.
//!
//! The sealing keys are derived from the cluster key, so every orchestrator has them without
//! storing them. Nodes receive the sealing keys for private keys, and keep them in a file that only
//! its owner can read. Other modules decide where secrets are stored and which nodes receive a key.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use tradewind_model::ledger::certificate::{Sealed, SealingKeyId};
use tradewind_model::ledger::key::PrivateKey;
use tradewind_platform::storage::deferred;

/// A key that encrypts secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct SealingKey([u8; 32]);

/// A secret cannot be encrypted because the system has no randomness, or cannot be decrypted
/// because it was altered.
#[derive(Debug, thiserror::Error)]
#[error("failed to decrypt the secret with this key")]
pub struct SealError;

impl SealingKey {
    /// Derives the key that seals the private keys of certificates. Each generation has a different
    /// key.
    pub fn for_certificates(cluster: &PrivateKey, generation: u64) -> SealingKey {
        SealingKey::derive("tradewind certificate keys v1", cluster, generation)
    }

    /// Derives the key that seals the ACME account. Nodes never receive this key.
    pub fn for_account(cluster: &PrivateKey) -> SealingKey {
        SealingKey::derive("tradewind acme account v1", cluster, 0)
    }

    /// Derives the key that seals the private keys of uploaded certificates. `self` must be the
    /// account key (`for_account`).
    ///
    /// The key file keeps the account key of each previous cluster key, so uploads stay readable
    /// after a rotation.
    pub fn for_uploads(&self, generation: u64) -> SealingKey {
        let material = [&self.0[..], &generation.to_le_bytes()].concat();
        SealingKey(blake3::derive_key("tradewind uploaded keys v1", &material))
    }

    fn derive(purpose: &str, cluster: &PrivateKey, generation: u64) -> SealingKey {
        let material = [&cluster.seed()[..], &generation.to_le_bytes()].concat();
        SealingKey(blake3::derive_key(purpose, &material))
    }

    /// Reads a key from the bytes that another process sent.
    pub fn read(bytes: &[u8]) -> Option<SealingKey> {
        bytes.try_into().ok().map(SealingKey)
    }

    /// Returns the raw key, to be sent to an authorised process.
    pub fn bytes(&self) -> [u8; 32] {
        self.0
    }

    /// Parses a key from 64 hexadecimal digits.
    pub fn parse(text: &str) -> Option<SealingKey> {
        SealingKey::read(&HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes()).ok()?)
    }

    pub fn to_hex(&self) -> String {
        HEXLOWER.encode(&self.0)
    }

    pub fn id(&self) -> SealingKeyId {
        let hash = blake3::derive_key("tradewind sealing key id v1", &self.0);
        let mut id = [0; 8];
        id.copy_from_slice(&hash[..8]);
        SealingKeyId(id)
    }

    /// Encrypts a secret. `about` is the associated data, and `open` needs the same value.
    pub fn seal(&self, secret: &[u8], about: &str) -> Result<Sealed, SealError> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| SealError)?;

        let mut content = secret.to_vec();
        let aad = Aad::from(about);
        let unique = Nonce::assume_unique_for_key(nonce);
        self.cipher()?
            .seal_in_place_append_tag(unique, aad, &mut content)
            .map_err(|_| SealError)?;

        let content = [&nonce[..], &content].concat().into();
        Ok(Sealed { key: self.id(), content })
    }

    /// Decrypts a secret. Fails unless it was sealed with this key and the same `about`.
    pub fn open(&self, sealed: &Sealed, about: &str) -> Result<Vec<u8>, SealError> {
        let (nonce, content) = sealed.content.split_first_chunk::<NONCE_LEN>().ok_or(SealError)?;
        let mut content = content.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);

        let opened = self.cipher()?.open_in_place(nonce, Aad::from(about), &mut content);
        opened.map(|secret| secret.to_vec()).map_err(|_| SealError)
    }

    fn cipher(&self) -> Result<LessSafeKey, SealError> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.0).map_err(|_| SealError)?;
        Ok(LessSafeKey::new(key))
    }
}

impl std::fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SealingKey({:02x?})", self.id().0)
    }
}

/// A node's sealing keys, which are stored in a file in its data directory.
#[derive(Debug)]
pub struct KeyRing {
    path: PathBuf,
    keys: BTreeMap<SealingKeyId, SealingKey>,
}

impl KeyRing {
    pub fn empty(data: &Path) -> KeyRing {
        KeyRing { path: data.join(FILE), keys: BTreeMap::new() }
    }

    /// Reads the key file, if it exists. Malformed lines are ignored, because the node can receive
    /// their keys again.
    pub fn open(data: &Path) -> io::Result<KeyRing> {
        let path = data.join(FILE);
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read?,
        };

        let keys = text.lines().filter_map(SealingKey::parse).map(|key| (key.id(), key)).collect();
        Ok(KeyRing { path, keys })
    }

    pub fn key(&self, id: SealingKeyId) -> Option<&SealingKey> {
        self.keys.get(&id)
    }

    pub fn keys(&self) -> impl Iterator<Item = &SealingKey> {
        self.keys.values()
    }

    /// Adds the `new` keys and removes unused keys. Returns whether the key ring has changed.
    pub fn update(
        &mut self,
        new: impl IntoIterator<Item = SealingKey>,
        is_used: impl Fn(SealingKeyId) -> bool,
    ) -> bool {
        let before: Vec<SealingKeyId> = self.keys.keys().copied().collect();
        self.keys.extend(new.into_iter().map(|key| (key.id(), key)));
        self.keys.retain(|id, _| is_used(*id));
        if self.keys.keys().eq(&before) {
            return false;
        }

        let lines: Vec<String> = self.keys.values().map(SealingKey::to_hex).collect();
        deferred::write(&self.path, (lines.join("\n") + "\n").as_bytes());
        true
    }
}

/// The name of the key ring's file in a node's data directory.
const FILE: &str = "certificate.keys";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsealing_secret_requires_matching_key_and_purpose() {
        let cluster = PrivateKey::from_seed([7; 32]);
        let [first, second] =
            [0, 1].map(|generation| SealingKey::for_certificates(&cluster, generation));
        let sealed = first.seal(b"secret", "shop.example.com").unwrap();
        assert_eq!(sealed.key, first.id());
        assert_eq!(first.open(&sealed, "shop.example.com").unwrap(), b"secret");
        assert!(first.open(&sealed, "other.example.com").is_err());
        assert!(second.open(&sealed, "shop.example.com").is_err());
        assert!(SealingKey::for_account(&cluster).open(&sealed, "shop.example.com").is_err());
        let cut = Sealed { content: sealed.content.slice(..5), ..sealed };
        assert!(first.open(&cut, "shop.example.com").is_err());
    }

    #[test]
    fn key_ring_persists_only_needed_keys() {
        let home = tempfile::tempdir().unwrap();
        let cluster = PrivateKey::from_seed([7; 32]);
        let keys = [0, 1].map(|generation| SealingKey::for_certificates(&cluster, generation));
        let mut ring = KeyRing::open(home.path()).unwrap();
        assert!(ring.update(keys.clone(), |_| true));
        assert!(!ring.update(keys.clone(), |_| true), "nothing is new");
        let mut ring = KeyRing::open(home.path()).unwrap();
        assert_eq!(ring.key(keys[1].id()), Some(&keys[1]));
        ring.update([], |id| id == keys[0].id());
        let ring = KeyRing::open(home.path()).unwrap();
        assert_eq!(ring.keys().collect::<Vec<_>>(), [&keys[0]]);
    }
}
