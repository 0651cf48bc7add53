//! What is read of a certificate that an authority has issued.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use instant_acme::CertificateIdentifier;
use memchr::memmem;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use webpki::EndEntityCert;

use crate::model::moment::WallTime;
use crate::tls::store::validity;

/// A certificate with its private key.
pub(super) struct Issued {
    /// DER: the certificate, then its issuers.
    pub(super) chain: Vec<Bytes>,
    /// PKCS #8.
    pub(super) key: Vec<u8>,
    pub(super) begins: WallTime,
    pub(super) ends: WallTime,
}

impl Issued {
    /// From the PEM text of an authority.
    pub(super) fn read(text: &str, key: Vec<u8>) -> Result<Issued, String> {
        let all: Result<Vec<CertificateDer<'static>>, _> =
            CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let all = all.map_err(|error| format!("it sent a chain that cannot be read: {error}"))?;
        let first = all.first().ok_or("it sent no certificate")?;
        let certificate = EndEntityCert::try_from(first);
        let certificate =
            certificate.map_err(|error| format!("it sent no certificate: {error}"))?;
        let (begins, ends) = validity(&certificate);
        let at = |seconds: u64| WallTime(seconds.saturating_mul(1_000));
        let ends = ends.ok_or("it sent a certificate without an end")?;
        let chain = all.iter().map(|one| Bytes::copy_from_slice(one)).collect();
        Ok(Issued { chain, key, begins: at(begins), ends: at(ends) })
    }
}

/// How an authority knows a certificate that shall be renewed (RFC 9773, section 4.1).
pub(super) fn identifier(certificate: &[u8]) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from(certificate);
    let serial = BASE64.encode(EndEntityCert::try_from(&der).ok()?.serial());
    let authority = BASE64.encode(authority_key(certificate)?);
    Some(CertificateIdentifier {
        authority_key_identifier: authority.into(),
        serial: serial.into(),
    })
}

/// The identifier of the issuer's key, from the extension for it (RFC 5280, section 4.2.1.1).
fn authority_key(certificate: &[u8]) -> Option<&[u8]> {
    let at = memmem::find(certificate, AUTHORITY_KEY)? + AUTHORITY_KEY.len();
    match &certificate[at..] {
        // An octet string, a sequence, and its first element. None is long.
        [0x04, _, 0x30, _, 0x80, length @ ..=0x7f, rest @ ..] => rest.get(..usize::from(*length)),
        _ => None,
    }
}

/// The identifier of the extension.
const AUTHORITY_KEY: &[u8] = &[6, 3, 0x55, 0x1d, 0x23];

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SerialNumber};

    use super::*;

    #[test]
    fn a_certificate_is_named_as_renewal_information_wants_it() {
        let [authority_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let mut authority = CertificateParams::new(Vec::new()).unwrap();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // The example of RFC 9773, appendix A.
        let id = [0x69, 0x88, 0x5b, 0x6b, 0x87, 0x46, 0x40, 0x41, 0xe1, 0xb3, 0x7b, 0x84];
        authority.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(id.to_vec());
        let issuer = Issuer::from_params(&authority, &authority_key);
        let mut leaf = CertificateParams::new(vec!["a.example".to_owned()]).unwrap();
        leaf.use_authority_key_identifier_extension = true;
        leaf.serial_number = Some(SerialNumber::from(vec![0x87, 0x65, 0x43, 0x21]));
        let leaf = leaf.signed_by(&key, &issuer).unwrap();
        let name = identifier(leaf.der()).unwrap().to_string();
        assert_eq!(name, format!("{}.AIdlQyE", BASE64.encode(id)));
        let issued = Issued::read(&leaf.pem(), key.serialize_der()).unwrap();
        assert!(issued.begins < issued.ends && issued.chain == [leaf.der().to_vec()]);
        assert!(Issued::read("nothing", Vec::new()).is_err());
    }
}
