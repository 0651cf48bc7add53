//! Builds the TLS configuration of a server. Early data is never accepted: it could be replayed.
//!
//! rustls prefers P-384 to X25519 and P-256, whatever the order of the client's list or of ours.
//! Nearly every client lists P-384 without sending a key for it, and would need another round trip
//! and a much slower key exchange. A server therefore offers P-384 only to clients that prefer it.

use std::sync::{Arc, LazyLock};

use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::version::TLS13;
use rustls::{DEFAULT_VERSIONS, NamedGroup, ServerConfig};

use super::certificate_request::CertificateRequest;

/// The kind of port, which determines the TLS versions, the protocols and who may connect.
pub enum TlsPortKind {
    /// A traffic port over TCP.
    Tcp,
    /// A traffic port over TCP, for a host that requests client certificates.
    TcpAsking(Arc<CertificateRequest>),
    /// A traffic port over QUIC.
    Quic,
    /// A control port, with the verifier for client certificates.
    Control(Arc<dyn ClientCertVerifier>),
}

/// The key exchange groups that a server offers to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfferedGroups {
    /// X25519MLKEM768, X25519 and P-256.
    Usual,
    /// The usual groups and P-384.
    WithP384,
}

/// A configuration for each choice of groups. Each resumes the sessions of the other.
pub struct ServerConfigs {
    usual: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl OfferedGroups {
    /// The groups for a client. They include P-384 if it lists neither X25519 nor P-256 before it.
    pub fn for_client(hello: &ClientHello<'_>) -> OfferedGroups {
        // X25519MLKEM768 does not count. It wins in TLS 1.3 anyway, and TLS 1.2 cannot use it.
        for group in hello.named_groups().unwrap_or_default() {
            match group {
                NamedGroup::X25519 | NamedGroup::secp256r1 => return OfferedGroups::Usual,
                NamedGroup::secp384r1 => return OfferedGroups::WithP384,
                _ => {}
            }
        }
        OfferedGroups::Usual
    }

    /// The provider with these groups, which the configurations of all certificates share.
    fn provider(self) -> Arc<CryptoProvider> {
        static USUAL: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
            let kx_groups = vec![X25519MLKEM768, X25519, SECP256R1];
            Arc::new(CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() })
        });
        static WITH_P384: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
            let mut provider = CryptoProvider::clone(&USUAL);
            provider.kx_groups.push(SECP384R1);
            Arc::new(provider)
        });

        match self {
            OfferedGroups::Usual => USUAL.clone(),
            OfferedGroups::WithP384 => WITH_P384.clone(),
        }
    }
}

impl ServerConfigs {
    pub fn new(
        port: &TlsPortKind,
        certificates: impl ResolvesServerCert + 'static,
    ) -> Result<ServerConfigs, rustls::Error> {
        let usual = config(port, OfferedGroups::Usual, certificates)?;

        let mut with_p384 =
            without_tickets(port, OfferedGroups::WithP384, usual.cert_resolver.clone())?;
        with_p384.ticketer = usual.ticketer.clone();
        with_p384.session_storage = usual.session_storage.clone();

        Ok(ServerConfigs { usual: Arc::new(usual), with_p384: Arc::new(with_p384) })
    }

    pub fn offering(&self, groups: OfferedGroups) -> Arc<ServerConfig> {
        match groups {
            OfferedGroups::Usual => self.usual.clone(),
            OfferedGroups::WithP384 => self.with_p384.clone(),
        }
    }
}

/// Builds the configuration for a port. `certificates` selects the certificate to present.
pub fn config(
    port: &TlsPortKind,
    groups: OfferedGroups,
    certificates: impl ResolvesServerCert + 'static,
) -> Result<ServerConfig, rustls::Error> {
    let mut config = without_tickets(port, groups, Arc::new(certificates))?;

    if !matches!(port, TlsPortKind::Control(_)) {
        // Traffic ports resume sessions with tickets, which work on every thread without a session
        // cache.
        config.ticketer = match port {
            TlsPortKind::TcpAsking(request) => request.clone(),
            _ => aws_lc_rs::Ticketer::new()?,
        };
        config.session_storage = Arc::new(NoServerSessionStorage {});
    }

    Ok(config)
}

/// Builds a configuration with the TLS versions, the ALPN protocols and the check of clients.
fn without_tickets(
    port: &TlsPortKind,
    groups: OfferedGroups,
    certificates: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, rustls::Error> {
    let only_tls13 = [&TLS13];
    let (versions, protocols): (&[_], &[&str]) = match port {
        TlsPortKind::Tcp | TlsPortKind::TcpAsking(_) => {
            (DEFAULT_VERSIONS, &["h2", "http/1.1", "http/1.0"])
        }
        TlsPortKind::Quic => (&only_tls13, &["h3"]),
        TlsPortKind::Control(_) => (&only_tls13, &["h2", "http/1.1"]),
    };
    let clients: Arc<dyn ClientCertVerifier> = match port {
        TlsPortKind::Control(verifier) => verifier.clone(),
        TlsPortKind::TcpAsking(request) => request.clone(),
        TlsPortKind::Tcp | TlsPortKind::Quic => Arc::new(NoClientAuth),
    };

    let mut config = ServerConfig::builder_with_provider(groups.provider())
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(certificates);
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(config)
}
