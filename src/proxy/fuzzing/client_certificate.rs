//! The fuzz target `client_certificate`, which verifies client certificate chains, especially with
//! X.509 version 1.
//!
//! A fuzzer cannot find a valid signature, so the input is the content of a `tbsCertificate`, which
//! this module signs. The CA may certify only hosts below `partner.example`.

use std::sync::LazyLock;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, SigningKey,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use tradewind_platform::tls::client_certificates::verify;
use tradewind_platform::tls::der::{self, BIT_STRING, INTEGER, SEQUENCE};
use tradewind_platform::tls::fingerprints;
use tradewind_platform::tls::x509::X509;

const NOW_SECONDS: u64 = 1_800_000_000;
/// The `AlgorithmIdentifier` of Ed25519 (RFC 8410).
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
/// The bytes that precede an Ed25519 key in PKCS #8 (RFC 8410).
const KEY_START: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const VERSION_3: &[u8] = b"\xa0\x03\x02\x01\x02";
const CA_SEED: u8 = 7;
/// The byte from which the client's key is derived. The files in the fuzzer's seed corpus use this
/// key.
const CLIENT_SEED: u8 = 8;

static CA: LazyLock<CertifiedIssuer<'static, KeyPair>> = LazyLock::new(|| {
    let mut params = named("ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("partner.example".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    CertifiedIssuer::self_signed(params, key(CA_SEED)).expect("the parameters are valid")
});

/// A certificate that is signed with the client's key, as if the client were a CA.
static ISSUED_BY_CLIENT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let client = Issuer::new(named("a.partner.example"), key(CLIENT_SEED));
    let issued = named("b.partner.example").signed_by(&key(CLIENT_SEED), &client);
    issued.expect("the parameters are valid").der().to_vec()
});

/// Builds certificates from `bytes` and verifies them. Returns whether the certificate that the CA
/// has signed is accepted.
///
/// # Panics
/// - If a certificate is accepted without the CA's signature, outside its validity period or in
///   another encoding.
/// - If a version 1 certificate acts as a CA, or is accepted while its version 3 form is not.
pub fn check(bytes: &[u8]) -> bool {
    // The raw input must be refused, unless it is the CA's own certificate, which is trusted. The
    // fuzzer can reproduce that certificate by tracing comparisons.
    assert_eq!(is_accepted(&[bytes]), *bytes == **CA.der());
    assert!(!is_accepted(&[&signed(bytes, &key(CLIENT_SEED))]));

    let certificate = signed(bytes, CA.key());
    assert_ne!(fingerprints::of(bytes), fingerprints::of(&certificate));
    let is_version_1 = bytes.starts_with(&[INTEGER]);
    if is_version_1 {
        assert!(!is_accepted(&[&ISSUED_BY_CLIENT, &certificate]));
    }
    if !is_accepted(&[&certificate]) {
        return false;
    }

    let parsed = X509::parse(&certificate).expect("it was accepted");
    let (begins, ends) = parsed.validity();
    assert!((begins..=ends).contains(&NOW_SECONDS));
    assert_eq!(parsed.issuer(), "CN=ca");
    assert!(!is_accepted(&[&[&certificate[..], &[0]].concat()]));

    if is_version_1 {
        assert!(!parsed.common_names().contains(&"bank.example"));
        assert!(is_accepted(&[&signed(&[VERSION_3, bytes].concat(), CA.key())]));
    }

    true
}

fn is_accepted(chain: &[&[u8]]) -> bool {
    let chain = Vec::from_iter(chain.iter().copied().map(CertificateDer::from));
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW_SECONDS));
    verify(&chain, &[CA.der().to_vec()], now).is_ok()
}

fn signed(fields: &[u8], key: &KeyPair) -> Vec<u8> {
    let content = der::element(SEQUENCE, &[fields]);
    let signature = key.sign(&content).expect("Ed25519 signs any message");
    der::element(SEQUENCE, &[&content, ED25519, &der::element(BIT_STRING, &[&[0], &signature])])
}

fn key(seed: u8) -> KeyPair {
    KeyPair::try_from([KEY_START, &[seed; 32]].concat()).expect("any 32 bytes are a seed")
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_seed_certificates_are_accepted_only_if_ca_allows() {
        crate::fuzzing::seeds::run("client_certificate", super::check);
    }
}
