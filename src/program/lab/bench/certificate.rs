//! The TLS certificate of a benchmark, and the settings of the clients that trust it.
//!
//! Each run generates a new certificate, which all of its proxies present. Clients use one TLS
//! version, one cipher, one key exchange group and no resumption.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tradewind_platform::tls::pem::Pem;

use crate::lab::load::{AnyError, Tls};

/// The server name in the certificate.
pub(super) const NAME: &str = "bench.example";

/// The paths of a run's certificate and key, in PEM format.
pub(super) struct BenchCertificate {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
    /// A file with both the certificate and the key.
    pub(super) both: PathBuf,
}

impl BenchCertificate {
    /// Returns the certificate in `directory`, and generates it if it does not exist yet.
    pub(super) fn within(directory: &Path) -> Result<BenchCertificate, AnyError> {
        let path = |name: &str| directory.join(name);
        let identity = BenchCertificate {
            certificate: path("certificate.pem"),
            key: path("key.pem"),
            both: path("both.pem"),
        };

        if !identity.both.exists() {
            identity.make()?;
        }
        Ok(identity)
    }

    fn make(&self) -> Result<(), AnyError> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = CertificateParams::new([NAME.to_string()])?.self_signed(&pair)?.pem();
        let key = pair.serialize_pem();

        std::fs::write(&self.certificate, &certificate)?;
        std::fs::write(&self.key, &key)?;
        Ok(std::fs::write(&self.both, certificate + &key)?)
    }

    /// Builds the client settings: TLS 1.3 with AES-128-GCM and X25519, and no resumption.
    pub(super) fn clients(&self) -> Result<Tls, AnyError> {
        let mut trusted = RootCertStore::empty();
        trusted
            .add_parsable_certificates(Pem::read(&std::fs::read(&self.certificate)?)?.certificates);

        let provider = CryptoProvider {
            cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
            kx_groups: vec![aws_lc_rs::kx_group::X25519],
            ..aws_lc_rs::default_provider()
        };
        let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(trusted)
            .with_no_client_auth();
        config.resumption = rustls::client::Resumption::disabled();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];

        Ok((Arc::new(config).into(), ServerName::try_from(NAME)?))
    }
}
