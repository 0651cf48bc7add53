//! The CAs that a client trusts unless a flag or a rule names others: a compiled list of the public ones,
//! which an empty container needs, and those of the machine's trust store.

use std::sync::LazyLock;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use webpki_roots::TLS_SERVER_ROOTS;

pub(super) fn compiled() -> RootCertStore {
    RootCertStore { roots: TLS_SERVER_ROOTS.to_vec() }
}

/// The further certificates of the machine. They are read once, and `SSL_CERT_FILE` and `SSL_CERT_DIR` name
/// another store, as for OpenSSL.
pub(super) fn of_machine() -> &'static [CertificateDer<'static>] {
    static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(read);
    &CERTIFICATES
}

fn read() -> Vec<CertificateDer<'static>> {
    let mut found = rustls_native_certs::load_native_certs();
    if let Some(error) = found.errors.first() {
        tracing::warn!(%error, "skipped a part of the machine's trust store: see SSL_CERT_FILE");
    }
    // The compiled list limits some CAs to certain names, which a file of certificates cannot say.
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
