//! Builds the TLS configuration of a client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::aws_lc_rs;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tradewind_model::limits::SMALL_FILE_BYTES;

use super::certified_key::{CertificateError, UnusableFile};
use super::key_shares::UsualKeyShares;
use super::pem::Pem;
use super::roots;
use super::unverified::AnyCertificate;
use super::verifier::PrivateCaVerifier;
use super::x509::X509;
use crate::storage::text_file;

/// The servers that a client accepts.
#[derive(Clone)]
pub enum ServerTrust {
    /// Servers with a certificate from a public CA, or from a CA in the machine's trust store.
    Public,
    /// Servers whose certificate is in this list, or was issued by a CA in this list.
    Private(Vec<CertificateDer<'static>>),
    /// Servers that `Public` or `Private` accepts.
    PublicAndPrivate(Vec<CertificateDer<'static>>),
    /// Every server that has the key of its certificate.
    Any,
    /// Members of the cluster, which all use TLS 1.3.
    Cluster(Arc<dyn ServerCertVerifier>),
}

impl ServerTrust {
    /// Trusts the CAs in a PEM file, or the public CAs if there is no file.
    pub fn read(path: Option<&Path>) -> Result<ServerTrust, UnusableFile> {
        let Some(path) = path else { return Ok(ServerTrust::Public) };
        let text = text_file::read_bytes(path, SMALL_FILE_BYTES)
            .map_err(|why| CertificateError::Read(why).at(path))?;
        ServerTrust::from_pem(&[(path.to_path_buf(), text)])
    }

    /// Trusts the CAs in the contents of PEM files, except those whose keys are not supported.
    pub fn from_pem(files: &[(PathBuf, Vec<u8>)]) -> Result<ServerTrust, UnusableFile> {
        let mut trusted = Vec::new();
        let mut unsupported = None;

        for (path, text) in files {
            let pem = Pem::read(text).map_err(|why| CertificateError::Pem(None, why).at(path))?;
            if pem.certificates.is_empty() {
                return Err(CertificateError::NoCertificate(pem.others).at(path));
            }

            for der in pem.certificates {
                let parsed =
                    X509::parse(&der).map_err(|why| CertificateError::X509(why).at(path))?;
                match parsed.unsupported_curve() {
                    None => trusted.push(der),
                    Some(curve) => {
                        let file = path.display();
                        tracing::warn!(
                            %file, %curve,
                            "skipped a CA certificate with an unsupported key type"
                        );
                        unsupported = Some(CertificateError::UnsupportedAuthority(curve).at(path));
                    }
                }
            }
        }

        match unsupported {
            Some(error) if trusted.is_empty() => Err(error),
            _ => Ok(ServerTrust::Private(trusted)),
        }
    }

    /// Trusts the public CAs in addition to the private ones.
    pub(crate) fn with_public(self) -> ServerTrust {
        match self {
            ServerTrust::Private(authorities) => ServerTrust::PublicAndPrivate(authorities),
            other => other,
        }
    }
}

/// Builds a configuration without ALPN. The client presents `identity` if a server requests a
/// certificate.
pub fn config(
    trust: ServerTrust,
    identity: Option<CertifiedKey>,
) -> Result<ClientConfig, rustls::Error> {
    config_with(trust, identity, KeyExchange::PostQuantum)
}

/// The key exchange groups that a client offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyExchange {
    /// X25519MLKEM768 in addition to the classic groups.
    #[default]
    PostQuantum,
    /// Only the classic groups, with which the ClientHello fits into one packet.
    Classic,
}

/// Builds a configuration like `config`, with the given key exchange groups.
pub(crate) fn config_with(
    trust: ServerTrust,
    identity: Option<CertifiedKey>,
    key_exchange: KeyExchange,
) -> Result<ClientConfig, rustls::Error> {
    let mut provider = aws_lc_rs::default_provider();
    // Set the order of the groups, because rustls by default prefers P-384, which is much slower
    // than X25519.
    provider.kx_groups = match key_exchange {
        KeyExchange::PostQuantum => vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1],
        KeyExchange::Classic => vec![X25519, SECP256R1, SECP384R1],
    };
    let provider = Arc::new(provider);

    // Choose how the server's certificate is verified.
    let builder = ClientConfig::builder_with_provider(provider.clone());
    let verifying = |roots, authorities| -> Result<_, rustls::Error> {
        let verifier = PrivateCaVerifier::new(roots, authorities, provider.clone())?;
        let builder = builder.clone().with_safe_default_protocol_versions()?;
        Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
    };

    let builder = match trust {
        ServerTrust::Public => verifying(roots::compiled(), roots::of_machine().to_vec())?,
        ServerTrust::Private(authorities) => verifying(RootCertStore::empty(), authorities)?,
        ServerTrust::PublicAndPrivate(authorities) => {
            verifying(roots::compiled(), [roots::of_machine(), &authorities].concat())?
        }
        ServerTrust::Any => {
            let verifier = AnyCertificate(provider.signature_verification_algorithms);
            let builder = builder.with_safe_default_protocol_versions()?;
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
        ServerTrust::Cluster(verifier) => {
            let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
            builder.dangerous().with_custom_certificate_verifier(verifier)
        }
    };

    // Add the client's own certificate, if it has one.
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
    };
    config.kx_selector = &UsualKeyShares;
    Ok(config)
}
