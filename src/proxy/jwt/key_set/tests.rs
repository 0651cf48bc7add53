//! Tokens with every algorithm, and key sets in the forms that issuers publish.

use std::collections::BTreeMap;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair, RsaPublicKeyComponents,
};
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use tradewind_model::login::KeySource;
use tradewind_rules::filters::TokenLocation;
use tradewind_test_support::{repository_path, saved_forms};

use super::*;

fn rsa_key() -> (RsaKeyPair, RsaPublicKeyComponents<Vec<u8>>) {
    let path = repository_path("tests/data/jwt/issuer.pem");
    let der = PrivatePkcs8KeyDer::from_pem_file(path).unwrap();
    let key = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).unwrap();
    let public = key.public_key().into();
    (key, public)
}

fn rsa_jwk() -> Value {
    let (_, public) = rsa_key();
    json!({ "kty": "RSA", "kid": "a", "n": BASE64.encode(public.n), "e": BASE64.encode(public.e) })
}

fn rsa_token(header: &Value, encoding: &'static dyn RsaEncoding) -> String {
    let (key, public) = rsa_key();
    token(header, |message| {
        let mut signature = vec![0; public.n.len()];
        key.sign(encoding, &SystemRandom::new(), message, &mut signature).unwrap();
        signature
    })
}

fn token(header: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let claims = json!({ "exp": 1_000, "sub": "anna" });
    let message = [header, &claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(sign(message.as_bytes())))
}

fn key_set(jwk: &Value) -> Result<KeySet, KeySetError> {
    let document = json!({ "keys": [{ "kty": "oct", "kid": "shared", "k": "c2VjcmV0" }, jwk] });
    KeySet::read(document.to_string().as_bytes())
}

fn verified(jwk: &Value, token: &str) -> Result<(), AuthFailure> {
    let rule = TokenAuth {
        keys: KeySource::File("keys.json".to_owned()),
        source: TokenLocation::default(),
        issuers: Vec::new(),
        audience: Vec::new(),
        claims: BTreeMap::new(),
        copied: Vec::new(),
    };
    let claims = key_set(jwk).unwrap().claims(token, &rule, 900)?;
    assert_eq!(claims["sub"], "anna");
    Ok(())
}

#[test]
fn rsa_key_accepts_any_rsa_algorithm_unless_pinned() {
    let algorithms: [(&str, &'static dyn RsaEncoding); 6] = [
        ("RS256", &signature::RSA_PKCS1_SHA256),
        ("RS384", &signature::RSA_PKCS1_SHA384),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS256", &signature::RSA_PSS_SHA256),
        ("PS384", &signature::RSA_PSS_SHA384),
        ("PS512", &signature::RSA_PSS_SHA512),
    ];

    for (algorithm, encoding) in algorithms {
        let token = rsa_token(&json!({ "alg": algorithm, "kid": "a" }), encoding);
        let mut jwk = rsa_jwk();
        assert_eq!(verified(&jwk, &token), Ok(()), "{algorithm}");

        for (stated, _) in algorithms {
            jwk["alg"] = json!(stated);
            let expected =
                if stated == algorithm { Ok(()) } else { Err(AuthFailure::WrongAlgorithm) };
            assert_eq!(verified(&jwk, &token), expected, "{algorithm} with a key for {stated}");
        }
    }
}

#[test]
fn elliptic_curve_key_accepts_only_matching_algorithm() {
    let random = SystemRandom::new();
    for (curve, signing, algorithm, other) in [
        ("P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING, "ES256", "ES384"),
        ("P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING, "ES384", "ES256"),
    ] {
        let document = EcdsaKeyPair::generate_pkcs8(signing, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(signing, document.as_ref()).unwrap();
        let point = &key.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        let jwk =
            json!({ "kty": "EC", "crv": curve, "x": BASE64.encode(x), "y": BASE64.encode(y) });
        let sign = |message: &[u8]| key.sign(&random, message).unwrap().as_ref().to_vec();

        assert_eq!(verified(&jwk, &token(&json!({ "alg": algorithm }), sign)), Ok(()));
        let refused = verified(&jwk, &token(&json!({ "alg": other }), sign));
        assert_eq!(refused, Err(AuthFailure::WrongAlgorithm));
    }

    let key = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key.public_key()) });
    let token = token(&json!({ "alg": "EdDSA" }), |message| key.sign(message).as_ref().to_vec());
    assert_eq!(verified(&jwk, &token), Ok(()));
}

#[test]
fn jwk_accepts_padding_leading_zeros_and_standard_base64() {
    let token = rsa_token(&json!({ "alg": "RS256" }), &signature::RSA_PKCS1_SHA256);
    let (_, RsaPublicKeyComponents { n, e }) = rsa_key();
    let with_zero = |number: &[u8]| BASE64.encode([&[0], number].concat());
    for (field, text) in [
        ("n", URL_SAFE.encode(&n)),
        ("n", STANDARD.encode(&n)),
        ("n", with_zero(&n)),
        ("e", with_zero(&e)),
    ] {
        let mut jwk = rsa_jwk();
        assert_ne!(jwk[field], text);
        jwk[field] = json!(text);
        assert_eq!(verified(&jwk, &token), Ok(()), "{jwk}");
    }
}

#[test]
fn key_set_is_independent_of_encoding_and_line_endings() {
    for bytes in saved_forms(&format!("{:#}", json!({ "keys": [rsa_jwk()] }))) {
        assert!(KeySet::read(&bytes).unwrap().has_key("a"));
    }
}

#[test]
fn key_set_without_usable_key_is_rejected() {
    let short = BASE64.encode([255; 128]);
    for (field, value) in [("use", "enc"), ("alg", "RSA-OAEP"), ("n", &short), ("n", "?")] {
        let mut jwk = rsa_jwk();
        jwk[field] = json!(value);
        assert_eq!(key_set(&jwk).err(), Some(KeySetError::NoUsableKey), "{field}");
    }
    assert_eq!(KeySet::read(b"<html>").err(), Some(KeySetError::Malformed));
}

#[test]
fn invalid_jwt_header_or_signature_returns_specific_error() {
    for (header, reason) in [
        (json!({ "alg": "none" }), AuthFailure::WrongAlgorithm),
        (json!({ "alg": "HS256", "kid": "a" }), AuthFailure::WrongAlgorithm),
        (json!({ "alg": "RS256", "kid": "b" }), AuthFailure::UnknownKey),
        (json!({ "alg": "PS256", "kid": "a" }), AuthFailure::BadSignature),
        (json!({ "alg": "RS256", "crit": ["x"] }), AuthFailure::MalformedCredentials),
        (json!([]), AuthFailure::MalformedCredentials),
    ] {
        let token = rsa_token(&header, &signature::RSA_PKCS1_SHA256);
        assert_eq!(verified(&rsa_jwk(), &token), Err(reason), "{header}");
    }
    let token = rsa_token(&json!({ "alg": "RS256" }), &signature::RSA_PKCS1_SHA256);
    assert_eq!(verified(&rsa_jwk(), &token.replacen('.', ".e", 1)), Err(AuthFailure::BadSignature));
}

#[test]
fn key_id_is_read_without_verifying_signature() {
    let id_of = |header: Value| key_id(&token(&header, |_| Vec::new()));
    assert_eq!(id_of(json!({ "kid": "b" })).as_deref(), Some("b"));
    assert_eq!([id_of(json!({})), id_of(json!({ "kid": 1 })), key_id("a")], [None, None, None]);
    let keys = key_set(&rsa_jwk()).unwrap();
    assert!(keys.has_key("a") && !keys.has_key("b") && !keys.has_key("shared"));
}
