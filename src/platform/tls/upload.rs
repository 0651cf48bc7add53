//! Validates a certificate and its private key for upload from a file or a Kubernetes Secret to the
//! ledger.
//!
//! Invariant: the key belongs to the first certificate of the chain, and nodes can serve the pair.

use bytes::Bytes;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tradewind_model::ledger::certificate::covers;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;

use crate::tls::certified_key::{self, CertificateError, CertificateFiles};
use crate::tls::x509::X509;

/// A certificate and its key. It does not implement `Debug`, so that no log can show the key.
#[derive(Clone)]
pub struct CertificatePair {
    /// The certificate and its issuers, in DER.
    pub chain: Vec<Bytes>,
    /// The private key, in DER.
    pub key: Bytes,
    /// The certificate's DNS names, in lower case and sorted. The list is empty for an old
    /// certificate that names its host only in its subject.
    pub names: Vec<String>,
    pub begins: WallTime,
    pub ends: WallTime,
    pub is_self_signed: bool,
}

impl CertificatePair {
    /// Reads PEM files, and puts their certificates in order.
    pub fn of_files(files: &CertificateFiles) -> Result<CertificatePair, CertificateError> {
        let (certified, key) = files.with_private_key()?;
        let chain = certified.cert.iter().map(|der| Bytes::copy_from_slice(der)).collect();
        CertificatePair::of_der(chain, Bytes::copy_from_slice(key.secret_der()))
    }

    /// Validates a key and a chain that is already in order.
    pub fn of_der(chain: Vec<Bytes>, key: Bytes) -> Result<CertificatePair, CertificateError> {
        if chain.iter().map(Bytes::len).sum::<usize>() + key.len() > limits::UPLOAD_BYTES {
            return Err(CertificateError::TooLarge);
        }

        let first = chain.first().ok_or_else(|| CertificateError::NoCertificate(Vec::new()))?;
        let certificate = X509::parse(first).map_err(CertificateError::X509)?;
        let mut names = certificate.dns_names();
        names.sort_unstable();
        names.dedup();
        let (begins, ends) = certificate.validity();
        let is_self_signed = certificate.is_self_issued();

        // Loading the pair verifies that the key is supported and matches the certificate.
        let private = PrivateKeyDer::try_from(key.to_vec()).map_err(|_| CertificateError::NoKey)?;
        let copy = chain.iter().map(|der| CertificateDer::from(der.to_vec())).collect();
        certified_key::from_der(copy, private).map_err(CertificateError::Tls)?;

        let time = |seconds: u64| WallTime(seconds.saturating_mul(1_000));
        Ok(CertificatePair {
            chain,
            key,
            names,
            begins: time(begins),
            ends: time(ends),
            is_self_signed,
        })
    }

    /// Refuses a certificate without DNS names.
    pub fn with_names(self) -> Result<CertificatePair, CertificateError> {
        if self.names.is_empty() { Err(CertificateError::NoNames) } else { Ok(self) }
    }

    /// Whether the certificate covers the host `name`, or all matching hosts if `name` is a
    /// wildcard.
    pub fn covers(&self, name: &str) -> bool {
        self.names.iter().any(|certified| covers(certified, name))
    }

    /// Whether the first certificate of another chain is for the same private key.
    pub fn shares_key_with(&self, other: &[Bytes]) -> bool {
        let public_key =
            |chain: &[Bytes]| Some(X509::parse(chain.first()?).ok()?.public_key_info().to_vec());
        public_key(&self.chain) == public_key(other)
    }

    /// Whether the certificate has an issuer, but the chain does not contain it.
    pub fn lacks_issuer(&self) -> bool {
        self.chain.len() == 1 && !self.is_self_signed
    }
}
