//! Builds the TLS configuration of a server. Early data is never accepted: it could be replayed.

use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::version::TLS13;
use rustls::{DEFAULT_VERSIONS, ServerConfig};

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

/// Builds the configuration for a port. `certificates` selects the certificate to present.
pub fn config(
    port: TlsPortKind,
    certificates: impl ResolvesServerCert + 'static,
) -> Result<ServerConfig, rustls::Error> {
    // Choose the TLS versions, the ALPN protocols and the check of clients.
    let only_tls13 = [&TLS13];
    let (versions, protocols): (&[_], &[&str]) = match port {
        TlsPortKind::Tcp | TlsPortKind::TcpAsking(_) => {
            (DEFAULT_VERSIONS, &["h2", "http/1.1", "http/1.0"])
        }
        TlsPortKind::Quic => (&only_tls13, &["h3"]),
        TlsPortKind::Control(_) => (&only_tls13, &["h2", "http/1.1"]),
    };
    let clients: Arc<dyn ClientCertVerifier> = match &port {
        TlsPortKind::Control(verifier) => verifier.clone(),
        TlsPortKind::TcpAsking(request) => request.clone(),
        TlsPortKind::Tcp | TlsPortKind::Quic => Arc::new(NoClientAuth),
    };

    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();

    if !matches!(port, TlsPortKind::Control(_)) {
        // Traffic ports resume sessions with tickets, which work on every thread without a session
        // cache.
        config.ticketer = match port {
            TlsPortKind::TcpAsking(request) => request,
            _ => aws_lc_rs::Ticketer::new()?,
        };
        config.session_storage = Arc::new(NoServerSessionStorage {});
    }

    Ok(config)
}
