//! How a handshake asks a client for a certificate. It names the CAs by which the client chooses one
//! (RFC 8446, section 4.2.4), and verifies only that the client has its key.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ProducesTickets;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::unverified::AnyCertificate;

/// The longest chain. A connection and its session ticket hold all of it.
const CHAIN_MAX: usize = 8;

/// Accepts a client with any certificate whose key it has, or with none.
///
/// It also makes the session tickets, which are valid only for the same names. Otherwise a client that
/// had no fitting certificate would resume its session, and not be asked after its CA has been added.
#[derive(Debug)]
pub struct CertificateRequest {
    names: Vec<DistinguishedName>,
    /// The digest of the names, with which the content of each ticket begins.
    digest: [u8; 32],
    tickets: Arc<dyn ProducesTickets>,
    signatures: AnyCertificate,
}

impl CertificateRequest {
    /// The names are in DER.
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
