//! Why authentication has refused a request: the values of `auth_failure` in the access log.
//!
//! Clients are not told these reasons, because some reveal which users exist.

use tradewind_model::reports::refusal::{AUDIENCE_NOT_CONFIGURED, CERTIFICATE_EXPIRED};

/// The reason for a refusal by `clientCertificate`, `basicAuth`, `jwt` or `forwardAuth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthFailure {
    /// The request has no password or token, like the first request of every browser.
    NoCredentials,
    /// The password or token cannot be decoded.
    MalformedCredentials,
    UnknownUser,
    WrongPassword,
    PasswordTooLong,
    /// The password was not checked, because too many checks are already queued.
    TooManyChecks,
    /// The password file cannot be read.
    UsersUnavailable,
    /// No key of the issuer has the token's `kid`.
    UnknownKey,
    /// The token's `alg` is not supported, or does not match the algorithm of its key.
    WrongAlgorithm,
    BadSignature,
    /// The token has no claim `exp`.
    NoExpiry,
    TokenExpired,
    TokenNotYetValid,
    WrongIssuer,
    WrongAudience,
    /// The token has the claim `aud`, but the filter names no audience.
    AudienceNotConfigured,
    /// A claim that the rule requires is missing or has another value.
    WrongClaim,
    /// The token is valid, but lacks a scope that the rule requires.
    InsufficientScope,
    /// The node has no keys of the issuer.
    KeysUnavailable,
    /// The auth service has refused the request, or redirects it to a sign-in page.
    ServiceRefused,
    /// The auth service has no rule, does not respond, or responds with a server error.
    ServiceUnavailable,
    /// The client has sent no certificate, or does not use TLS.
    NoCertificate,
    /// The handshake did not request a certificate, because it was for another server name or used
    /// QUIC.
    CertificateNotRequested,
    /// No CA of the rule has issued the certificate, or an intermediate one is missing.
    UnknownCa,
    /// The certificate, an intermediate one or the CA has expired.
    CertificateExpired,
    CertificateNotYetValid,
    /// An intermediate certificate uses X.509 version 1, which cannot mark a certificate as a CA.
    CertificateVersion1,
    /// The certificate is a CA certificate, or is valid only for servers.
    NotAClientCertificate,
    /// The certificate is malformed, violates a constraint, or has an unsupported algorithm.
    BadCertificate,
    /// The certificate has none of the rule's names.
    WrongName,
    /// The rule lists the serial number or the fingerprint of the certificate.
    CertificateRevoked,
}

impl AuthFailure {
    /// The value in the access log. Operators match it in filters, so it never changes.
    pub fn as_str(self) -> &'static str {
        match self {
            AuthFailure::NoCredentials => "no_credentials",
            AuthFailure::MalformedCredentials => "malformed_credentials",
            AuthFailure::UnknownUser => "unknown_user",
            AuthFailure::WrongPassword => "wrong_password",
            AuthFailure::PasswordTooLong => "password_too_long",
            AuthFailure::TooManyChecks => "too_many_checks",
            AuthFailure::UsersUnavailable => "users_unavailable",
            AuthFailure::UnknownKey => "unknown_key",
            AuthFailure::WrongAlgorithm => "wrong_algorithm",
            AuthFailure::BadSignature => "bad_signature",
            AuthFailure::NoExpiry => "no_expiry",
            AuthFailure::TokenExpired => "token_expired",
            AuthFailure::TokenNotYetValid => "token_not_yet_valid",
            AuthFailure::WrongIssuer => "wrong_issuer",
            AuthFailure::WrongAudience => "wrong_audience",
            AuthFailure::AudienceNotConfigured => AUDIENCE_NOT_CONFIGURED,
            AuthFailure::WrongClaim => "wrong_claim",
            AuthFailure::InsufficientScope => "insufficient_scope",
            AuthFailure::KeysUnavailable => "keys_unavailable",
            AuthFailure::ServiceRefused => "service_refused",
            AuthFailure::ServiceUnavailable => "service_unavailable",
            AuthFailure::NoCertificate => "no_certificate",
            AuthFailure::CertificateNotRequested => "certificate_not_requested",
            AuthFailure::UnknownCa => "unknown_ca",
            AuthFailure::CertificateExpired => CERTIFICATE_EXPIRED,
            AuthFailure::CertificateNotYetValid => "certificate_not_yet_valid",
            AuthFailure::CertificateVersion1 => "certificate_version_1",
            AuthFailure::NotAClientCertificate => "not_a_client_certificate",
            AuthFailure::BadCertificate => "bad_certificate",
            AuthFailure::WrongName => "wrong_name",
            AuthFailure::CertificateRevoked => "certificate_revoked",
        }
    }
}
