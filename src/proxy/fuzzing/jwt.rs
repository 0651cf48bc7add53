//! The fuzz target `jwt`: tokens of clients and key sets (JWKS) of issuers.
//!
//! A fuzzer cannot find a valid signature, so this module signs a part of the input. The first line
//! is the header of a token, the second line its claims, and the rest a key set.

use std::collections::BTreeMap;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};
use tradewind_model::login::KeySource;
use tradewind_rules::filters::{TokenAuth, TokenLocation};

use crate::jwt::key_set::KeySet;

const NOW_SECONDS: u64 = 1_000;
const ISSUER: &str = "https://id.example";

/// Verifies tokens that are made from bytes; returns whether the correctly signed one is accepted.
///
/// # Panics
/// If a token is accepted without a valid signature, or although its header or its claims do not
/// meet the rule.
pub fn check(bytes: &[u8]) -> bool {
    let mut parts = bytes.splitn(3, |byte| *byte == b'\n');
    let [header, claims, key_set] = std::array::from_fn(|_| parts.next().unwrap_or_default());

    // Sign the header and the claims.
    let key = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any 32 bytes are a seed");
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let signature = BASE64.encode(key.sign(message.as_bytes()));
    let token = format!("{message}.{signature}");
    let rule = rule();

    // Try the key set from the input. Its keys may be weak enough to verify anything, so only a
    // panic is a failure here.
    if let Ok(keys) = KeySet::read(key_set) {
        let _ = keys.claims(&token, &rule, NOW_SECONDS);
    }

    // Check that the real key refuses forged tokens.
    let public = BASE64.encode(key.public_key());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "a", "x": public }] });
    let keys = KeySet::read(keys.to_string().as_bytes()).expect("the key set is valid");

    let other_signature = BASE64.encode(key.sign(b"another message"));
    for forged in [
        String::from_utf8_lossy(bytes).into_owned(),
        format!("{message}."),
        format!("{message}.{other_signature}"),
    ] {
        assert!(keys.claims(&forged, &rule, NOW_SECONDS).is_err());
    }

    // Check that the signed token is accepted only if it meets the rule.
    let Ok(accepted) = keys.claims(&token, &rule, NOW_SECONDS) else { return false };
    let parse = |part| serde_json::from_slice::<Value>(part).expect("an accepted token is JSON");
    assert_eq!(accepted, parse(claims));
    assert_meets_rule(&parse(header), &accepted);
    true
}

fn rule() -> TokenAuth {
    TokenAuth {
        keys: KeySource::File("keys.json".to_owned()),
        source: TokenLocation::default(),
        issuers: vec![ISSUER.to_owned()],
        audience: vec!["shop".to_owned()],
        claims: BTreeMap::from([("role".to_owned(), "admin".to_owned())]),
        copied: Vec::new(),
    }
}

fn assert_meets_rule(header: &Value, claims: &Value) {
    assert_eq!(header["alg"], "EdDSA");
    assert!(header["crit"].is_null());
    assert_eq!(claims["iss"], ISSUER);
    assert!(claims["aud"].to_string().contains("\"shop\""));
    assert!(claims["role"].to_string().contains("\"admin\""));

    // The proxy tolerates clocks that differ by 30 seconds.
    let now = NOW_SECONDS as f64;
    assert!(claims["exp"].as_f64().is_some_and(|expiry| expiry > now - 30.0));
    assert!(claims["nbf"].as_f64().is_none_or(|start| start <= now + 30.0));
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_seed_jwts_are_accepted_only_if_valid() {
        crate::fuzzing::seeds::run("jwt", super::check);
    }
}
