//! Client certificates at traffic ports.
//!
//! The handshake only requests a certificate, and verifies that the client has its key. `verify`
//! decides for each request whether the certificate is trusted, so switching the host or resuming a
//! session cannot bypass the check.

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::version1::Version1;
use super::x509::X509;
use crate::auth_failure::AuthFailure;

/// A client certificate that has passed verification.
pub struct Verified<'c> {
    pub certificate: X509<'c>,
    /// The certificate's URIs, followed by its common names. Names that violate a CA's name
    /// constraints are left out.
    pub other_names: Vec<String>,
    /// The last second, counted from 1970, in which the verification remains valid.
    pub until: u64,
}

/// Verifies a client's chain against these CAs. A certificate that is itself among the CAs, such as a
/// self-signed one, needs no issuer.
pub fn verify<'c>(
    chain: &'c [CertificateDer<'_>],
    authorities: &[Vec<u8>],
    now: UnixTime,
) -> Result<Verified<'c>, AuthFailure> {
    let (own, intermediates) = chain.split_first().ok_or(AuthFailure::NoCertificate)?;
    let parsed = X509::parse(own).map_err(|_| AuthFailure::BadCertificate)?;
    let until = valid_until(&parsed, now)?;
    let mut other_names = Vec::from_iter(parsed.other_names().into_iter().map(str::to_owned));

    // Accept a certificate that is trusted directly.
    if authorities.iter().any(|authority| **authority == **own) {
        return Ok(Verified { certificate: parsed, other_names, until });
    }

    // Prepare the trusted certificates that may issue others.
    let authorities: Vec<CertificateDer<'_>> =
        authorities.iter().map(|der| der.as_slice().into()).collect();
    let anchor = |der| Some((webpki::anchor_from_trusted_cert(der).ok()?, X509::parse(der).ok()?));
    let (anchors, authorities): (Vec<TrustAnchor<'_>>, Vec<X509<'_>>) =
        authorities.iter().filter_map(anchor).filter(|(_, it)| it.may_issue()).unzip();

    // Check the CA's validity period, which webpki ignores. Use the latest expiry, because a CA
    // that was renewed with the same key may be listed twice.
    let authority_until = |path: &VerifiedPath<'_>| {
        let same = anchors.iter().zip(&authorities).filter(|(it, _)| *it == path.anchor());
        same.filter_map(|(_, authority)| valid_until(authority, now).ok()).max()
    };
    let has_valid_authority = |path: &VerifiedPath<'_>| match authority_until(path) {
        Some(_) => Ok(()),
        None => Err(webpki::Error::CertExpired { time: now, not_after: now }),
    };

    // webpki cannot parse X.509 version 1, so such a certificate is converted to version 3.
    let version1 = Version1::parse(own);
    let for_version1 = version1.as_ref().map(Version1::algorithms).unwrap_or_default();
    let for_version1: Vec<&dyn SignatureVerificationAlgorithm> =
        for_version1.iter().map(|it| it as _).collect();
    let (own, algorithms) = match &version1 {
        Some(version1) => (&version1.as_version_3, &for_version1[..]),
        None => (own, webpki::ALL_VERIFICATION_ALGS),
    };

    // Verify the path from the certificate to a trusted CA.
    let own = EndEntityCert::try_from(own).map_err(|_| AuthFailure::BadCertificate)?;
    let usage = KeyUsage::client_auth();
    let check: &dyn Fn(&VerifiedPath<'_>) -> _ = &has_valid_authority;
    let path =
        own.verify_for_usage(algorithms, &anchors, intermediates, now, usage, None, Some(check));
    let path = path.map_err(reason)?;

    // The key usage is checked here, because webpki checks only the extended key usage.
    if !parsed.may_authenticate() {
        return Err(AuthFailure::NotAClientCertificate);
    }

    // Names that violate the name constraints of any CA in the path are removed.
    let issuers = Vec::from_iter(path.intermediate_certificates().map(webpki::Cert::der));
    let issuers: Result<Vec<_>, _> = issuers.iter().map(|der| X509::parse(der)).collect();
    let issuers = issuers.map_err(|_| AuthFailure::BadCertificate)?;
    let root = anchors.iter().position(|it| it == path.anchor()).map(|at| &authorities[at]);
    let stated = other_names.len();
    other_names.retain(|name| issuers.iter().chain(root).all(|it| it.may_certify(name)));
    // Refuse a certificate that has lost a name and has no DNS name. A target that reads the
    // subject would still take the forbidden common name as the identity.
    if other_names.len() < stated && parsed.dns_names().is_empty() {
        return Err(AuthFailure::BadCertificate);
    }

    // The result is valid until the first certificate in the path expires.
    let ends = issuers.iter().map(|it| it.validity().1).chain(authority_until(&path));
    Ok(Verified { certificate: parsed, other_names, until: ends.fold(until, u64::min) })
}

fn valid_until(certificate: &X509<'_>, now: UnixTime) -> Result<u64, AuthFailure> {
    match certificate.validity() {
        (begins, _) if now.as_secs() < begins => Err(AuthFailure::CertificateNotYetValid),
        (_, ends) if now.as_secs() > ends => Err(AuthFailure::CertificateExpired),
        (_, ends) => Ok(ends),
    }
}

fn reason(error: webpki::Error) -> AuthFailure {
    use webpki::Error;
    match error {
        Error::CertExpired { .. } => AuthFailure::CertificateExpired,
        Error::CertNotValidYet { .. } => AuthFailure::CertificateNotYetValid,
        // A wrong signature may come from an unknown CA with the same name as a trusted CA.
        Error::UnknownIssuer | Error::InvalidSignatureForPublicKey => AuthFailure::UnknownCa,
        Error::UnsupportedCertVersion => AuthFailure::CertificateVersion1,
        Error::RequiredEkuNotFoundContext(_) | Error::CaUsedAsEndEntity => {
            AuthFailure::NotAClientCertificate
        }
        _ => AuthFailure::BadCertificate,
    }
}
