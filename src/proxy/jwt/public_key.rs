//! One public key of an issuer (JWK, RFC 7517), and the signatures that it verifies (RFC 7518).
//!
//! Invariant: a token can only choose among the algorithms for the key's own type, and not even among
//! those if the key states one.

use aws_lc_rs::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

/// RFC 7518, section 3.3, forbids RSA keys below 2048 bits, and `aws-lc-rs` verifies nothing with them.
const MIN_MODULUS_BYTES: usize = 256;

/// A key for signatures.
#[derive(Debug)]
pub(super) struct PublicKey {
    pub(super) id: Option<String>,
    /// The only algorithm for this key, if the issuer states one.
    algorithm: Option<String>,
    material: Material,
}

/// The numbers of a key, as `aws-lc-rs` reads them. Points of P-256 and P-384 are uncompressed.
#[derive(Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// A key together with one of its algorithms.
enum Verifier<'k> {
    Rsa(&'k RsaPublicKeyComponents<Vec<u8>>, &'static RsaParameters),
    Curve(&'k [u8], &'static dyn VerificationAlgorithm),
}

impl PublicKey {
    /// Reads a JWK; `None` if it is malformed, not for signatures, or of an unsupported kind.
    pub(super) fn read(jwk: &Value) -> Option<PublicKey> {
        if jwk["use"].as_str().is_some_and(|used| used != "sig") {
            return None;
        }
        let material = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                let n = integer(&jwk["n"]).filter(|n| n.len() >= MIN_MODULUS_BYTES)?;
                Material::Rsa(RsaPublicKeyComponents { n, e: integer(&jwk["e"])? })
            }
            ("EC", Some("P-256")) => Material::P256(point(jwk, 32)?),
            ("EC", Some("P-384")) => Material::P384(point(jwk, 48)?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes(&jwk["x"])?),
            _ => return None,
        };
        let text = |name: &str| jwk[name].as_str().map(str::to_owned);
        let key = PublicKey { id: text("kid"), algorithm: text("alg"), material };
        key.algorithm.as_deref().is_none_or(|stated| key.is_for(stated)).then_some(key)
    }

    /// Whether the key may be used with this value of `alg`.
    pub(super) fn is_for(&self, algorithm: &str) -> bool {
        self.verifier(algorithm).is_some()
    }

    pub(super) fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match self.verifier(algorithm) {
            Some(Verifier::Rsa(key, padding)) => key.verify(padding, message, signature).is_ok(),
            Some(Verifier::Curve(key, curve)) => {
                UnparsedPublicKey::new(curve, key).verify(message, signature).is_ok()
            }
            None => false,
        }
    }

    fn verifier(&self, algorithm: &str) -> Option<Verifier<'_>> {
        use Material::{Ed25519, P256, P384, Rsa};
        if self.algorithm.as_deref().is_some_and(|stated| stated != algorithm) {
            return None;
        }
        Some(match (&self.material, algorithm) {
            (Rsa(key), "RS256") => Verifier::Rsa(key, &signature::RSA_PKCS1_2048_8192_SHA256),
            (Rsa(key), "RS384") => Verifier::Rsa(key, &signature::RSA_PKCS1_2048_8192_SHA384),
            (Rsa(key), "RS512") => Verifier::Rsa(key, &signature::RSA_PKCS1_2048_8192_SHA512),
            (Rsa(key), "PS256") => Verifier::Rsa(key, &signature::RSA_PSS_2048_8192_SHA256),
            (Rsa(key), "PS384") => Verifier::Rsa(key, &signature::RSA_PSS_2048_8192_SHA384),
            (Rsa(key), "PS512") => Verifier::Rsa(key, &signature::RSA_PSS_2048_8192_SHA512),
            (P256(key), "ES256") => Verifier::Curve(key, &signature::ECDSA_P256_SHA256_FIXED),
            (P384(key), "ES384") => Verifier::Curve(key, &signature::ECDSA_P384_SHA384_FIXED),
            (Ed25519(key), "EdDSA") => Verifier::Curve(key, &signature::ED25519),
            _ => return None,
        })
    }
}

/// Decodes a field. Some issuers add padding or use the standard alphabet instead of base64url.
fn bytes(field: &Value) -> Option<Vec<u8>> {
    let text = field.as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// A number without leading zeros, which Java adds as a sign (RFC 7518, section 6.3.1.1).
fn integer(field: &Value) -> Option<Vec<u8>> {
    Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// An uncompressed point (SEC 1, section 2.3.3) whose coordinates have `size` bytes each. Issuers
/// that treat coordinates as numbers write a byte more or less.
fn point(jwk: &Value, size: usize) -> Option<Vec<u8>> {
    const UNCOMPRESSED: u8 = 4;
    let mut point = vec![UNCOMPRESSED];
    for name in ["x", "y"] {
        let coordinate = integer(&jwk[name])?;
        point.extend(std::iter::repeat_n(0, size.checked_sub(coordinate.len())?));
        point.extend(coordinate);
    }
    Some(point)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn coordinates_get_the_size_of_their_curve() {
        let encoded = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let jwk = json!({ "x": encoded(&[0, 200, 1]), "y": encoded(&[7]) });
        assert_eq!(point(&jwk, 2), Some(vec![4, 200, 1, 0, 7]));
        assert_eq!(point(&jwk, 1), None);
    }
}
