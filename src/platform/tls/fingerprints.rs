//! The fingerprints by which a revoked certificate is recognised.
//!
//! A certificate can have two fingerprints, because a fingerprint covers the CA's signature, and no
//! key is needed to turn the ECDSA signature (r, s) into the equally valid (r, n - s). Both are
//! checked, or the holder of a revoked certificate could evade the revocation.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use x509_parser::num_bigint::BigInt;

use super::der::{self, BIT_STRING, INTEGER, SEQUENCE};

/// The orders n of P-256, P-384 and P-521 (SEC 2, section 2). All are tried, because a signature
/// does not name its curve.
const CURVE_ORDERS: [&str; 3] = [
    "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551",
    "ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf58\
     1a0db248b0a77aecec196accc52973",
    "1fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
     a51868783bf2f966b7fcc0148f709a5d03bb5c9b8899c47aebb6fb71e91386409",
];

/// Returns the SHA-256 fingerprints that a certificate may have had when it was issued. Its current
/// fingerprint comes first.
pub fn of(certificate: &[u8]) -> Vec<String> {
    let fingerprint = |der: &[u8]| HEXLOWER.encode(digest(&SHA256, der).as_ref());
    let others = CURVE_ORDERS.iter().filter_map(|order| with_other_signature(certificate, order));
    [fingerprint(certificate)].into_iter().chain(others.map(|it| fingerprint(&it))).collect()
}

/// Re-encodes a certificate with the signature (r, n - s), where n is `order`. Returns `None`
/// unless the signature has the form of ECDSA (RFC 3279, section 2.2.3).
fn with_other_signature(certificate: &[u8], order: &str) -> Option<Vec<u8>> {
    let [signed, algorithm, signature] = der::fields(certificate)?[..] else { return None };
    let (unused_bits, pair) = der::content(signature)?.split_at_checked(1)?;
    let [r, s] = der::fields(pair)?[..] else { return None };

    let s =
        BigInt::parse_bytes(order.as_bytes(), 16)? - BigInt::from_signed_bytes_be(der::content(s)?);
    let pair = der::element(SEQUENCE, &[r, &der::element(INTEGER, &[&s.to_signed_bytes_be()])]);
    let signature = der::element(BIT_STRING, &[unused_bits, &pair]);
    Some(der::element(SEQUENCE, &[signed, algorithm, &signature]))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, KeyPair};
    use rustls::pki_types::UnixTime;

    use super::*;
    use crate::tls::client_certificates::verify;

    #[test]
    fn certificate_fingerprints_cover_malleable_ecdsa_signatures() {
        let curves = [
            &rcgen::PKCS_ECDSA_P256_SHA256,
            &rcgen::PKCS_ECDSA_P384_SHA384,
            &rcgen::PKCS_ECDSA_P521_SHA512,
        ];
        for (curve, order) in curves.into_iter().zip(CURVE_ORDERS) {
            let key = || KeyPair::generate_for(curve).unwrap();
            let ca = CertifiedIssuer::self_signed(CertificateParams::default(), key()).unwrap();
            let issued = CertificateParams::default().signed_by(&key(), &ca).unwrap();
            let changed = [with_other_signature(issued.der(), order).unwrap().into()];
            assert!(verify(&changed, &[ca.der().to_vec()], UnixTime::now()).is_ok());
            let listed = &of(issued.der())[0];
            assert!(of(&changed[0])[1..].contains(listed));
            assert!(!of(ca.der()).contains(listed));
        }
    }
}
