//! The CAs that a client trusts by default: the machine's trust store, and a compiled-in list of
//! public CAs for containers without one. A flag or a rule can name other CAs instead.

use std::sync::LazyLock;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use webpki_roots::TLS_SERVER_ROOTS;

pub(super) fn compiled() -> RootCertStore {
    RootCertStore { roots: TLS_SERVER_ROOTS.to_vec() }
}

/// The CAs of the machine's trust store that are not in the compiled-in list. They are read once.
/// As with OpenSSL, `SSL_CERT_FILE` and `SSL_CERT_DIR` select another store.
pub(super) fn of_machine() -> &'static [CertificateDer<'static>] {
    static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(read);
    &CERTIFICATES
}

fn read() -> Vec<CertificateDer<'static>> {
    let mut found = rustls_native_certs::load_native_certs();
    if let Some(error) = found.errors.first() {
        tracing::warn!(%error, "failed to load part of the system trust store; check SSL_CERT_FILE");
    }

    // The compiled-in entry of a CA takes precedence, because it may have name constraints that a
    // certificate file cannot express.
    found.certs.retain(|certificate| {
        webpki::anchor_from_trusted_cert(certificate).is_ok_and(|own| {
            !TLS_SERVER_ROOTS.iter().any(|it| {
                it.subject == own.subject
                    && it.subject_public_key_info == own.subject_public_key_info
            })
        })
    });
    found.certs
}
