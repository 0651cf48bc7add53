//! The secret part of the account's record: its URL, its private key, and the key that replaces it.
//!
//! The JSON format is the ACME library's, plus the field `next_keys`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use instant_acme::{AccountCredentials, Error, Key};
use serde::{Deserialize, Serialize};
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ledger::certificate::Sealed;

use super::failed::AcmeFailure;
use crate::store::key_file::ClusterKeys;

/// The label under which credentials are encrypted. Decryption succeeds only with the same label.
const SEALING_LABEL: &str = "acme account";

#[derive(Clone, Deserialize, Serialize)]
pub(super) struct AcmeCredentials {
    /// The URL of the account.
    pub(super) id: String,
    #[serde(rename = "key_pkcs8")]
    pub(super) key: AccountKey,
    pub(super) directory: String,
    /// The new account keys that the CA has not confirmed yet, the newest last. Each rotation of
    /// the cluster key adds one. A key is stored here before it is sent to the CA, so a crash
    /// cannot lose a key that the CA has accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) next_keys: Vec<AccountKey>,
}

/// A private P-256 key: PKCS #8 in base64url.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct AccountKey(String);

impl AcmeCredentials {
    /// Decrypts credentials that were encrypted with the current or a previous cluster key. Returns
    /// `None` if the key file lacks that key, because a stored key link may have no account key.
    pub(super) fn open(
        sealed: &Sealed,
        keys: &ClusterKeys,
    ) -> Result<Option<AcmeCredentials>, AcmeFailure> {
        let current = SealingKey::for_account(&keys.key);
        let mut known = keys.previous_account_keys.values().chain([&current]);
        let key = known.find(|key| key.id() == sealed.key);
        let Some(secret) = key.and_then(|key| key.open(sealed, SEALING_LABEL).ok()) else {
            return Ok(None);
        };

        serde_json::from_slice(&secret).map_err(|error| {
            AcmeFailure::late(format!("failed to read the stored ACME account: {error}"))
        })
    }

    /// Encrypts the credentials with the current cluster key.
    pub(super) fn seal(&self, keys: &ClusterKeys) -> Result<Sealed, AcmeFailure> {
        let secret =
            serde_json::to_vec(self).map_err(|error| AcmeFailure::late(error.to_string()))?;
        let sealed = SealingKey::for_account(&keys.key).seal(&secret, SEALING_LABEL);
        sealed.map_err(|error| AcmeFailure::late(error.to_string()))
    }

    pub(super) fn from_library(credentials: &AccountCredentials) -> Result<AcmeCredentials, Error> {
        Ok(serde_json::from_value(serde_json::to_value(credentials)?)?)
    }

    pub(super) fn to_library(&self) -> Result<AccountCredentials, Error> {
        Ok(serde_json::from_slice(&serde_json::to_vec(self)?)?)
    }

    /// Returns the credentials with `next_keys[index]` as the current key, and without all older
    /// keys. This is their state once the CA has accepted that key.
    pub(super) fn with_next_key(&self, index: usize) -> AcmeCredentials {
        let key = self.next_keys[index].clone();
        AcmeCredentials { key, next_keys: self.next_keys[index + 1..].to_vec(), ..self.clone() }
    }
}

impl AccountKey {
    pub(super) fn generate() -> Result<AccountKey, Error> {
        Ok(AccountKey(BASE64.encode(Key::generate_pkcs8()?.1.secret_pkcs8_der())))
    }

    pub(super) fn pkcs8(&self) -> Result<Vec<u8>, Error> {
        BASE64.decode(&self.0).map_err(|_| Error::KeyRejected)
    }
}
