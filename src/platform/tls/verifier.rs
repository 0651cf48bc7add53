//! Verifies server certificates against the CAs that the operator has configured.
//!
//! A server's own certificate may also be configured directly. It is then accepted in two cases
//! that webpki refuses: if its CA is not configured, and if it is marked as a CA itself (`CA:TRUE`,
//! which `openssl req -x509` writes by default).
//!
//! The module `pinned` verifies configured certificates without subject alternative names.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};

use super::pinned::PinnedCertificate;

/// Verifies server certificates against the CAs that the operator has configured.
#[derive(Debug)]
pub(super) struct PrivateCaVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    authorities: Vec<CertificateDer<'static>>,
    pinned: Vec<PinnedCertificate>,
}

impl PrivateCaVerifier {
    /// Trusts `authorities` in addition to `roots`.
    pub(super) fn new(
        mut roots: RootCertStore,
        authorities: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<PrivateCaVerifier, Error> {
        for authority in &authorities {
            roots.add(authority.clone())?;
        }

        let algorithms = provider.signature_verification_algorithms;
        let pinned = authorities.iter().filter_map(|der| PinnedCertificate::new(der, algorithms));
        let pinned = pinned.collect();

        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(PrivateCaVerifier { webpki, authorities, pinned })
    }

    fn pinned(&self, certificate: &CertificateDer<'_>) -> Option<&PinnedCertificate> {
        self.pinned.iter().find(|pinned| pinned.der == *certificate)
    }
}

impl ServerCertVerifier for PrivateCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // A configured certificate without names only needs to be within its validity period.
        if let Some(pinned) = self.pinned(end_entity) {
            return pinned.verify_validity(now);
        }

        let verified = self.webpki.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );

        match verified {
            // Accept a certificate that is configured itself, although webpki refuses it. webpki
            // has already checked its validity period, so only the name remains to be checked.
            Err(Error::InvalidCertificate(why))
                if (is_authority(&why) || why == CertificateError::UnknownIssuer)
                    && self.authorities.contains(end_entity) =>
            {
                let parsed = ParsedCertificate::try_from(end_entity)?;
                rustls::client::verify_server_name(&parsed, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.pinned(certificate) {
            Some(pinned) => pinned.verify_tls12_signature(message, signature),
            None => self.webpki.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.pinned(certificate) {
            Some(pinned) => pinned.verify_tls13_signature(message, signature),
            None => self.webpki.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

/// Describes why a certificate is refused, for error messages.
pub fn reason(why: &CertificateError) -> String {
    match why {
        CertificateError::UnknownIssuer => "the issuing CA is not trusted".to_string(),
        why if is_authority(why) => {
            "the certificate is self-signed and not in the trust store".to_string()
        }
        why => why.to_string(),
    }
}

/// Whether the certificate was refused for being a CA certificate.
fn is_authority(why: &CertificateError) -> bool {
    let CertificateError::Other(OtherError(why)) = why else { return false };
    matches!(why.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::crypto::aws_lc_rs;

    use super::*;

    fn self_signed(is_ca: IsCa, name: Option<&str>) -> CertificateDer<'static> {
        parameters(is_ca, name)
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .der()
            .clone()
    }

    fn parameters(is_ca: IsCa, name: Option<&str>) -> CertificateParams {
        let names = Vec::from_iter(name.map(String::from));
        let mut parameters = CertificateParams::new(names).unwrap();
        parameters.is_ca = is_ca;
        parameters.not_before = rcgen::date_time_ymd(2020, 1, 1);
        parameters.not_after = rcgen::date_time_ymd(2030, 1, 1);
        parameters
    }

    #[test]
    fn pinned_certificate_is_trusted_without_its_ca() {
        let mut ca = parameters(IsCa::Ca(BasicConstraints::Unconstrained), None);
        ca.distinguished_name.push(rcgen::DnType::CommonName, "unknown");
        let ca =
            rcgen::Issuer::new(ca, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let [own, other] = [(); 2].map(|()| {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            parameters(IsCa::NoCa, Some("api")).signed_by(&key, &ca).unwrap().der().clone()
        });
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier =
            PrivateCaVerifier::new(RootCertStore::empty(), vec![own.clone()], provider).unwrap();
        let verify = |certificate, name: &'static str, seconds| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            verifier
                .verify_server_cert(certificate, &[], &name.try_into().unwrap(), &[], now)
                .is_ok()
        };

        assert!(verify(&own, "api", 1_750_000_000));
        assert!(!verify(&own, "web", 1_750_000_000), "another name");
        assert!(!verify(&own, "api", 1_940_000_000), "expired");
        assert!(!verify(&other, "api", 1_750_000_000), "another certificate of its CA");
    }

    #[test]
    fn self_signed_certificate_is_trusted_only_when_configured() {
        let in_2017 = UnixTime::since_unix_epoch(Duration::from_mins(25_000_000));
        let in_2025 = UnixTime::since_unix_epoch(Duration::from_secs(1_750_000_000));
        let in_2031 = UnixTime::since_unix_epoch(Duration::from_secs(1_940_000_000));
        let all = [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::ExplicitNoCa, IsCa::NoCa];

        for (is_ca, name) in
            all.into_iter().flat_map(|it| [(it, Some("shop.internal")), (it, None)])
        {
            let (own, other) = (self_signed(is_ca, name), self_signed(is_ca, name));
            let provider = Arc::new(aws_lc_rs::default_provider());
            let verifier =
                PrivateCaVerifier::new(RootCertStore::empty(), vec![own.clone()], provider)
                    .unwrap();
            let verify = |certificate, name: &'static str, now| {
                let name = ServerName::try_from(name).unwrap();
                verifier.verify_server_cert(certificate, &[], &name, &[], now).is_ok()
            };

            assert!(verify(&own, "shop.internal", in_2025));
            assert_eq!(verify(&own, "blog.internal", in_2025), name.is_none(), "another name");
            assert!(!verify(&own, "shop.internal", in_2017), "not valid yet");
            assert!(!verify(&own, "shop.internal", in_2031), "expired");
            assert!(!verify(&other, "shop.internal", in_2025), "not configured");
        }
    }
}
