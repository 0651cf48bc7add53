//! Server certificates that are trusted by their content, because they have no name to verify.
//!
//! Devices often have a self-signed certificate with only a common name. If the operator has
//! configured exactly this certificate, a server that has its key is accepted under any name. This
//! gives the key no new power: as a configured CA, it could sign a certificate for any name.
//!
//! Such certificates often use X.509 version 1, which webpki does not parse, so signatures are
//! verified with the raw public key.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};
use webpki::RawPublicKeyEntity;

use super::x509::X509;

/// A configured certificate without subject alternative names.
#[derive(Debug)]
pub(super) struct PinnedCertificate {
    pub(super) der: CertificateDer<'static>,
    key: SubjectPublicKeyInfoDer<'static>,
    /// The first and the last second in which the certificate is valid, counted from 1970.
    validity: (u64, u64),
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinnedCertificate {
    /// Pins a certificate. Returns `None` if it has subject alternative names, because it is then
    /// verified as usual.
    pub(super) fn new(
        der: &CertificateDer<'static>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Option<PinnedCertificate> {
        let parsed = X509::parse(der).ok().filter(|parsed| !parsed.has_alternative_names())?;
        Some(PinnedCertificate::of(der, &parsed, algorithms))
    }

    pub(super) fn of(
        der: &CertificateDer<'_>,
        parsed: &X509<'_>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> PinnedCertificate {
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key_info().to_vec());
        PinnedCertificate {
            der: der.clone().into_owned(),
            key,
            validity: parsed.validity(),
            algorithms,
        }
    }

    pub(super) fn verify_validity(&self, now: UnixTime) -> Result<ServerCertVerified, Error> {
        let (begins, ends) = self.validity;
        if now.as_secs() < begins {
            Err(CertificateError::NotValidYet.into())
        } else if now.as_secs() > ends {
            Err(CertificateError::Expired.into())
        } else {
            Ok(ServerCertVerified::assertion())
        }
    }

    /// Verifies a TLS 1.2 handshake signature. All algorithms of the scheme are tried, because a
    /// TLS 1.2 scheme does not name the curve.
    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let found = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) =
            found.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let key =
            RawPublicKeyEntity::try_from(&self.key).map_err(|_| CertificateError::BadEncoding)?;

        let mut algorithms = algorithms.iter();
        if algorithms.any(|one| key.verify_signature(*one, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &self.key, signed, &self.algorithms)
    }
}
