//! Signed tokens of issuers (RFC 7519), and the keys that verify them (RFC 7517).
//!
//! RS256, ES256 and EdDSA, over `ring`, which the proxy uses for TLS. A token says which key it is signed with,
//! never how: that follows from the key.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use crate::filters::TokenAuth;

/// The keys of an issuer.
#[derive(Debug, Default)]
pub(crate) struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    kind: KeyKind,
}

#[derive(Debug)]
enum KeyKind {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed point of P-256.
    Ecdsa(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Why a document gives no keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeySetError {
    #[error("it is not JSON with a list `keys`")]
    Malformed,
    /// The document is a key set, so its issuer has withdrawn all keys that are not in it.
    #[error("it has no key for RS256, ES256 or EdDSA")]
    NoUsableKey,
}

impl KeySet {
    /// Reads a JWKS document; keys of other kinds are passed over.
    pub(crate) fn read(text: &[u8]) -> Result<KeySet, KeySetError> {
        let document: Value = serde_json::from_slice(text).map_err(|_| KeySetError::Malformed)?;
        let listed = document["keys"].as_array().ok_or(KeySetError::Malformed)?;
        let keys: Vec<Key> = listed.iter().filter_map(Key::read).collect();
        if keys.is_empty() { Err(KeySetError::NoUsableKey) } else { Ok(KeySet(keys)) }
    }

    /// The claims of a valid token that is what the rule asks for; `now` in seconds since 1970.
    pub(crate) fn claims(&self, token: &str, rule: &TokenAuth, now: u64) -> Option<Value> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let part = |text: &str| serde_json::from_slice::<Value>(&BASE64.decode(text).ok()?).ok();
        let (header, signature) = (part(header)?, BASE64.decode(signature).ok()?);
        let (id, algorithm) = (header["kid"].as_str(), header["alg"].as_str()?);
        // Extensions that nobody here understands (RFC 7515, section 4.1.11).
        if !header["crit"].is_null() {
            return None;
        }
        let may_be_it = |key: &&Key| {
            key.algorithm() == algorithm
                && (id.is_none() || key.id.is_none() || key.id.as_deref() == id)
        };
        self.0.iter().filter(may_be_it).find(|key| key.verifies(signed.as_bytes(), &signature))?;
        part(claims).filter(|claims| is_accepted(claims, rule, now))
    }
}

impl Key {
    fn read(value: &Value) -> Option<Key> {
        if value["use"].as_str().is_some_and(|used| used != "sig") {
            return None;
        }
        let bytes = |name: &str| BASE64.decode(value[name].as_str()?).ok();
        let kind = match (value["kty"].as_str()?, value["crv"].as_str()) {
            ("RSA", _) => KeyKind::Rsa { modulus: bytes("n")?, exponent: bytes("e")? },
            ("EC", Some("P-256")) => {
                KeyKind::Ecdsa([&[4][..], &bytes("x")?, &bytes("y")?].concat())
            }
            ("OKP", Some("Ed25519")) => KeyKind::Ed25519(bytes("x")?),
            _ => return None,
        };
        let key = Key { id: value["kid"].as_str().map(str::to_owned), kind };
        let stated = value["alg"].as_str();
        stated.is_none_or(|stated| stated == key.algorithm()).then_some(key)
    }

    fn algorithm(&self) -> &'static str {
        match self.kind {
            KeyKind::Rsa { .. } => "RS256",
            KeyKind::Ecdsa(_) => "ES256",
            KeyKind::Ed25519(_) => "EdDSA",
        }
    }

    fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.kind {
            KeyKind::Rsa { modulus, exponent } => {
                let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                key.verify(&signature::RSA_PKCS1_2048_8192_SHA256, message, signature).is_ok()
            }
            KeyKind::Ecdsa(point) => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point);
                key.verify(message, signature).is_ok()
            }
            KeyKind::Ed25519(key) => {
                let key = UnparsedPublicKey::new(&signature::ED25519, key);
                key.verify(message, signature).is_ok()
            }
        }
    }
}

fn is_accepted(claims: &Value, rule: &TokenAuth, now: u64) -> bool {
    let seconds = |name: &str| claims[name].as_f64();
    #[allow(clippy::cast_precision_loss, reason = "seconds far below 2^52")]
    let now = now as f64;
    let in_time = seconds("exp").is_some_and(|expires| now < expires + LEEWAY)
        && seconds("nbf").is_none_or(|begins| now >= begins - LEEWAY);
    let has_issuer = rule.issuer.as_deref().is_none_or(|issuer| claims["iss"] == issuer);
    let is_for = |audience: &String| has(&claims["aud"], audience);
    in_time
        && has_issuer
        && (rule.audience.is_empty() || rule.audience.iter().any(is_for))
        && rule.claims.iter().all(|(name, value)| has(&claims[name.as_str()], value))
}

/// Whether a claim is this text, or a list with it.
fn has(claim: &Value, text: &str) -> bool {
    match claim {
        Value::Array(items) => items.iter().any(|item| has(item, text)),
        Value::String(said) => said == text,
        Value::Bool(_) | Value::Number(_) => {
            let said = claim.to_string();
            said == text
        }
        _ => false,
    }
}

/// Clocks differ, in seconds.
const LEEWAY: f64 = 30.0;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::model::login::KeySource;

    fn rule() -> TokenAuth {
        TokenAuth {
            keys: KeySource::File("keys.json".to_owned()),
            issuer: Some("https://id.example".to_owned()),
            audience: vec!["shop".to_owned()],
            claims: BTreeMap::from([("role".to_owned(), "admin".to_owned())]),
            copied: Vec::new(),
        }
    }

    fn signed(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
        let part = |value: &Value| BASE64.encode(value.to_string());
        let text = format!("{}.{}", part(header), part(claims));
        let signature = BASE64.encode(sign(text.as_bytes()));
        format!("{text}.{signature}")
    }

    #[test]
    fn a_token_counts_if_signature_time_and_claims_hold() {
        let random = SystemRandom::new();
        let document = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
        let own = Ed25519KeyPair::from_pkcs8(document.as_ref()).unwrap();
        let document =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let other =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, document.as_ref(), &random)
                .unwrap();
        let point = other.public_key().as_ref();
        let keys = json!({ "keys": [
            { "kty": "oct", "k": "c2VjcmV0" },
            { "kty": "OKP", "crv": "Ed25519", "kid": "a", "x": BASE64.encode(own.public_key()) },
            { "kty": "EC", "crv": "P-256", "kid": "b", "use": "sig",
              "x": BASE64.encode(&point[1..33]), "y": BASE64.encode(&point[33..]) },
        ] });
        let keys = KeySet::read(keys.to_string().as_bytes()).unwrap();
        let claims = json!({ "iss": "https://id.example", "aud": ["blog", "shop"], "exp": 1_000,
                             "role": "admin", "sub": "anna" });
        let by_own = |text: &[u8]| own.sign(text).as_ref().to_vec();
        let by_other = |text: &[u8]| other.sign(&random, text).unwrap().as_ref().to_vec();
        let header = json!({ "alg": "EdDSA", "kid": "a" });
        let token = signed(&header, &claims, by_own);
        assert_eq!(keys.claims(&token, &rule(), 900).unwrap()["sub"], "anna");
        assert!(keys.claims(&token, &rule(), 1_031).is_none(), "it has expired");
        let second = signed(&json!({ "alg": "ES256", "kid": "b" }), &claims, by_other);
        assert!(keys.claims(&second, &rule(), 900).is_some());
        for (name, value) in [
            ("iss", json!("https://evil.example")),
            ("aud", json!("blog")),
            ("role", json!("reader")),
            ("exp", Value::Null),
            ("nbf", json!(2_000)),
        ] {
            let mut claims = claims.clone();
            claims[name] = value;
            let token = signed(&header, &claims, by_own);
            assert!(keys.claims(&token, &rule(), 900).is_none(), "{name}");
        }
        for header in [
            json!({ "alg": "none" }),
            json!({ "alg": "HS256", "kid": "a" }),
            json!({ "alg": "EdDSA", "kid": "b" }),
            json!({ "alg": "EdDSA", "kid": "a", "crit": ["x"] }),
        ] {
            let token = signed(&header, &claims, by_own);
            assert!(keys.claims(&token, &rule(), 900).is_none(), "{header}");
        }
        let altered = token.replacen('.', ".e", 1);
        assert!(keys.claims(&altered, &rule(), 900).is_none());
        assert_eq!(KeySet::read(b"{\"keys\":[]}").err(), Some(KeySetError::NoUsableKey));
        assert_eq!(KeySet::read(b"<html>").err(), Some(KeySetError::Malformed));
    }
}
