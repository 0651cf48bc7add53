//! The keys of an issuer (JWKS, RFC 7517), and the tokens that they verify (JWS, RFC 7515).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::Value;
use tradewind_model::text::file_text;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::TokenAuth;

use super::claims;
use super::public_key::IssuerKey;

/// The keys of an issuer.
#[derive(Debug, Default)]
pub struct KeySet {
    keys: Vec<IssuerKey>,
    /// A hash of the document. Sets with the same hash verify the same tokens.
    pub(crate) hash: [u8; 32],
}

/// Why a JWKS document contains no usable keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("invalid JWKS: expected a JSON object with a `keys` array")]
    Malformed,
    /// The document is a valid key set without a usable key. Unlike a malformed document, it shows
    /// that the issuer has withdrawn its earlier keys.
    #[error(
        "the JWKS has no supported signing key (RSA with at least 2048 bits, P-256, P-384 or \
         Ed25519)"
    )]
    NoUsableKey,
}

/// The parts of a token before verification.
struct UnverifiedToken<'t> {
    header: Value,
    /// The encoded header and claims, over which the signature is made.
    message: &'t str,
    encoded_claims: &'t str,
    signature: &'t str,
}

impl KeySet {
    /// Parses a JWKS document. Keys that cannot verify a supported kind of signature are ignored.
    pub fn read(bytes: &[u8]) -> Result<KeySet, KeySetError> {
        let text = file_text::decode(bytes).map_err(|_| KeySetError::Malformed)?;
        let document: Value = serde_json::from_str(&text).map_err(|_| KeySetError::Malformed)?;
        let listed = document["keys"].as_array().ok_or(KeySetError::Malformed)?;

        let keys: Vec<IssuerKey> = listed.iter().filter_map(IssuerKey::read).collect();
        if keys.is_empty() {
            return Err(KeySetError::NoUsableKey);
        }
        Ok(KeySet { keys, hash: blake3::hash(bytes).into() })
    }

    /// Whether a usable key has this `kid`. Always true if no key of the set has an id.
    pub fn has_key(&self, id: &str) -> bool {
        let mut ids = self.keys.iter().filter_map(|key| key.id.as_deref()).peekable();
        ids.peek().is_none() || ids.any(|known| known == id)
    }

    /// Returns the claims of a token if it is signed with one of the keys and satisfies the rule.
    /// `now` is in seconds since 1970.
    pub(crate) fn claims(
        &self,
        text: &str,
        rule: &TokenAuth,
        now: u64,
    ) -> Result<Value, AuthFailure> {
        let token = UnverifiedToken::split(text).ok_or(AuthFailure::MalformedCredentials)?;
        let algorithm = token.header["alg"].as_str().ok_or(AuthFailure::MalformedCredentials)?;

        let id = token.header["kid"].as_str();
        let has_id = |key: &IssuerKey| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        let mut keys =
            self.keys.iter().filter(|key| has_id(key) && key.is_for(algorithm)).peekable();
        if keys.peek().is_none() {
            let is_unknown = id.is_some_and(|id| !self.has_key(id));
            return Err(if is_unknown {
                AuthFailure::UnknownKey
            } else {
                AuthFailure::WrongAlgorithm
            });
        }

        if !keys.any(|key| key.verifies(algorithm, token.message.as_bytes(), token.signature)) {
            return Err(AuthFailure::BadSignature);
        }

        let claims = decode(token.encoded_claims).ok_or(AuthFailure::MalformedCredentials)?;
        claims::check(&claims, rule, now)?;
        Ok(claims)
    }
}

/// The `kid` in the header of a token. It is not verified, so any client can choose it.
pub(crate) fn key_id(token: &str) -> Option<String> {
    let (header, _) = token.split_once('.')?;
    decode(header)?["kid"].as_str().map(str::to_owned)
}

impl UnverifiedToken<'_> {
    fn split(text: &str) -> Option<UnverifiedToken<'_>> {
        let (message, signature) = text.rsplit_once('.')?;
        let (header, encoded_claims) = message.split_once('.')?;
        // Refuse a token with `crit`. It lists extensions that the recipient must understand, and
        // we support none (RFC 7515, section 4.1.11).
        let header = decode(header).filter(|header| header["crit"].is_null())?;
        BASE64.decode(signature).ok()?;

        Some(UnverifiedToken { header, message, encoded_claims, signature })
    }
}

fn decode(part: &str) -> Option<Value> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}

#[cfg(test)]
mod tests;
