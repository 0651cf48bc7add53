//! One public key of an issuer (JWK, RFC 7517), and the signatures that it verifies (RFC 7518).
//!
//! Invariant: a token can only choose an algorithm that fits the key's type. If the key states an
//! algorithm, the token must use that one.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm::{
    self, ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512,
};
use jsonwebtoken::{DecodingKey, crypto};
use serde_json::Value;

/// The size of the smallest accepted RSA key, 2048 bits. RFC 7518, section 3.3, forbids smaller
/// keys, and `aws-lc-rs` verifies nothing with them.
const MIN_MODULUS_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct IssuerKey {
    pub(super) id: Option<String>,
    /// The allowed algorithms: the one that the JWK states in `alg`, or else all for the key's
    /// type.
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

impl IssuerKey {
    /// Reads a JWK; `None` if it is malformed, not for signatures, or of an unsupported kind.
    pub(super) fn read(jwk: &Value) -> Option<IssuerKey> {
        if jwk["use"].as_str().is_some_and(|used| used != "sig") {
            return None;
        }

        let (key, mut algorithms) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                let n = integer(&jwk["n"]).filter(|n| n.len() >= MIN_MODULUS_BYTES)?;
                let key = DecodingKey::from_rsa_raw_components(&n, &integer(&jwk["e"])?);
                (key, vec![RS256, RS384, RS512, PS256, PS384, PS512])
            }
            ("EC", Some("P-256")) => (DecodingKey::from_ec_der(&point(jwk, 32)?), vec![ES256]),
            ("EC", Some("P-384")) => (DecodingKey::from_ec_der(&point(jwk, 48)?), vec![ES384]),
            ("OKP", Some("Ed25519")) => (DecodingKey::from_ed_der(&bytes(&jwk["x"])?), vec![EdDSA]),
            _ => return None,
        };

        if let Some(stated) = jwk["alg"].as_str() {
            algorithms = vec![stated.parse().ok().filter(|it| algorithms.contains(it))?];
        }

        Some(IssuerKey { id: jwk["kid"].as_str().map(str::to_owned), algorithms, key })
    }

    /// Whether the key may be used with this value of `alg`.
    pub(super) fn is_for(&self, algorithm: &str) -> bool {
        self.allowed(algorithm).is_some()
    }

    /// Whether `signature`, which is in base64url, is valid for `message`.
    pub(super) fn verifies(&self, algorithm: &str, message: &[u8], signature: &str) -> bool {
        self.allowed(algorithm).is_some_and(|algorithm| {
            crypto::verify(signature, message, &self.key, algorithm).unwrap_or(false)
        })
    }

    fn allowed(&self, algorithm: &str) -> Option<Algorithm> {
        algorithm.parse().ok().filter(|it| self.algorithms.contains(it))
    }
}

/// Decodes a base64url field. Padding and the standard alphabet are accepted too, because some
/// issuers use them.
fn bytes(field: &Value) -> Option<Vec<u8>> {
    let text = field.as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// Decodes a number and strips its leading zeros. Java adds one as a sign byte (RFC 7518, section
/// 6.3.1.1).
fn integer(field: &Value) -> Option<Vec<u8>> {
    Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Builds the uncompressed curve point of an EC key (SEC 1, section 2.3.3).
///
/// Each coordinate is brought to `size` bytes, because issuers that treat coordinates as numbers
/// may send one byte too many or too few.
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
    fn ec_coordinates_are_resized_to_fit_curve() {
        let encoded = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let jwk = json!({ "x": encoded(&[0, 200, 1]), "y": encoded(&[7]) });
        assert_eq!(point(&jwk, 2), Some(vec![4, 200, 1, 0, 7]));
        assert_eq!(point(&jwk, 1), None);
    }
}
