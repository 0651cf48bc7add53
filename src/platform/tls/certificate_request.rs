//! Requests a client certificate during a handshake. The request names the CAs, so that the client
//! can choose a certificate (RFC 8446, section 4.2.4). The handshake verifies only that the client
//! has the certificate's key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ProducesTickets;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::unverified::AnyCertificate;

/// The most certificates in a client's chain. The limit is low, because the connection and its
/// session ticket both store the whole chain.
const CHAIN_MAX: usize = 8;

/// A verifier that accepts a client without a certificate, or with any certificate whose key the
/// client has.
///
/// This type also issues the session tickets, and makes them invalid when the list of CAs changes.
/// Otherwise a client that has sent no certificate would keep resuming its session, and would not
/// be asked again after its CA was added.
#[derive(Debug)]
pub struct CertificateRequest {
    names: Vec<DistinguishedName>,
    /// The digest of the CA names, which is prepended to the content of each ticket.
    digest: [u8; 32],
    tickets: Arc<dyn ProducesTickets>,
    signatures: AnyCertificate,
}

impl CertificateRequest {
    /// Creates a request for a certificate from the CAs with these DER-encoded names.
    pub(super) fn new(
        names: &[Arc<[u8]>],
        tickets: Arc<dyn ProducesTickets>,
    ) -> CertificateRequest {
        CertificateRequest {
            names: names.iter().map(|name| name.to_vec().into()).collect(),
            digest: blake3::hash(&names.concat()).into(),
            tickets,
            signatures: AnyCertificate(
                aws_lc_rs::default_provider().signature_verification_algorithms,
            ),
        }
    }
}

impl ClientCertVerifier for CertificateRequest {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if intermediates.len() >= CHAIN_MAX {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}

impl ProducesTickets for CertificateRequest {
    fn enabled(&self) -> bool {
        self.tickets.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.tickets.lifetime()
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.tickets.encrypt(&[&self.digest, session].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.tickets.decrypt(ticket)?.strip_prefix(&self.digest).map(<[u8]>::to_vec)
    }
}
