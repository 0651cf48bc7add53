//! The certificate that nodes and targets present, and the kinds of TLS clients that trust it.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair};
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::AnyError;

pub(crate) struct Identity {
    pub(crate) certificate_pem: String,
    pub(crate) key_pem: String,
    pub(crate) server: Arc<ServerConfig>,
    /// Post-quantum with and without resumption, then X25519, then TLS 1.2.
    clients: [ClientConfig; 4],
}

impl Identity {
    pub(crate) fn new() -> Result<Identity, AnyError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let names = ["*.example.test".to_string()];
        let certificate = CertificateParams::new(names)?.self_signed(&key)?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone())?;

        let modern = Arc::new(aws_lc_rs::default_provider());
        let mut classic = aws_lc_rs::default_provider();
        classic.kx_groups = vec![aws_lc_rs::kx_group::X25519, aws_lc_rs::kx_group::SECP256R1];
        let classic = Arc::new(classic);
        let client = |provider, version, resumption| {
            let mut config = ClientConfig::builder_with_provider(provider)
                .with_protocol_versions(&[version])?
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            config.resumption = resumption;
            Ok::<_, AnyError>(config)
        };
        let clients = [
            client(modern.clone(), &TLS13, Resumption::default())?,
            client(modern.clone(), &TLS13, Resumption::disabled())?,
            client(classic.clone(), &TLS13, Resumption::disabled())?,
            client(classic, &TLS12, Resumption::default())?,
        ];

        let key_der = PrivateKeyDer::try_from(key.serialize_der())?;
        let mut server = ServerConfig::builder_with_provider(modern)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key_der)?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Identity {
            certificate_pem: certificate.pem(),
            key_pem: key.serialize_pem(),
            server: Arc::new(server),
            clients,
        })
    }

    /// The client of the connection with this number. One in eight uses TLS 1.2, except with QUIC.
    pub(crate) fn client(&self, number: usize, alpn: &str) -> Arc<ClientConfig> {
        let kind = if number % 8 == 7 && alpn != "h3" { 3 } else { number % 3 };
        let mut config = self.clients[kind].clone();
        config.alpn_protocols = vec![alpn.into()];
        Arc::new(config)
    }
}
