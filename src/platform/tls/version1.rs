//! Lets webpki verify X.509 version 1 client certificates, which it cannot parse itself.
//!
//! A version 1 certificate is equivalent to a version 3 certificate without extensions. webpki
//! receives that converted form, together with algorithms that verify the signature against the
//! original bytes. Both versions therefore pass the same checks of paths, dates and constraints.
//! Without extensions, the certificate cannot act as a CA.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use super::der::{self, INTEGER, SEQUENCE};

/// The field `version` with the value `v3` (RFC 5280, section 4.1).
const VERSION_3: &[u8] = &[0xa0, 3, INTEGER, 1, 2];
/// The number of signed fields in version 1: serial number, algorithm, issuer, validity, subject
/// and key.
const FIELD_COUNT: usize = 6;

/// A version 1 certificate, together with its conversion to version 3.
#[derive(Debug)]
pub(super) struct Version1<'c> {
    pub(super) as_version_3: CertificateDer<'static>,
    /// The `tbsCertificate` that the CA has signed.
    signed: &'c [u8],
    /// The `tbsCertificate` of `as_version_3`.
    converted: Vec<u8>,
}

/// A signature algorithm that verifies the original certificate when it is given the converted
/// certificate.
#[derive(Debug)]
pub(super) struct Algorithm<'v> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    certificate: &'v Version1<'v>,
}

impl<'c> Version1<'c> {
    /// Parses and converts a version 1 certificate. Returns `None` for other versions, and for a
    /// certificate with fields that version 1 does not have.
    pub(super) fn parse(certificate: &'c [u8]) -> Option<Version1<'c>> {
        let [signed, algorithm, signature] = der::fields(certificate)?[..] else { return None };
        let fields = der::fields(signed)?;
        if fields.len() != FIELD_COUNT || !fields[0].starts_with(&[INTEGER]) {
            return None;
        }

        let converted = der::element(SEQUENCE, &[VERSION_3, &fields.concat()]);
        let as_version_3 = der::element(SEQUENCE, &[&converted, algorithm, signature]).into();
        Some(Version1 { as_version_3, signed, converted })
    }

    /// The algorithms for a chain that begins with `as_version_3`.
    pub(super) fn algorithms(&self) -> Vec<Algorithm<'_>> {
        let all = webpki::ALL_VERIFICATION_ALGS.iter();
        all.map(|&inner| Algorithm { inner, certificate: self }).collect()
    }
}

impl SignatureVerificationAlgorithm for Algorithm<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let is_converted = message == self.certificate.converted;
        let signed = if is_converted { self.certificate.signed } else { message };
        self.inner.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
