//! Parses the certificates that a CA has issued.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use instant_acme::CertificateIdentifier;
use tradewind_model::moment::WallTime;
use tradewind_platform::tls::pem::Pem;
use tradewind_platform::tls::x509::X509;

/// A certificate with its private key.
pub(super) struct Issued {
    /// The certificate followed by its issuers, in DER.
    pub(super) chain: Vec<Bytes>,
    /// The private key, in PKCS #8.
    pub(super) key: Vec<u8>,
    pub(super) begins: WallTime,
    pub(super) ends: WallTime,
}

impl Issued {
    /// Reads the PEM chain that the CA has sent.
    pub(super) fn read(text: &str, key: Vec<u8>) -> Result<Issued, String> {
        let pem = Pem::read(text.as_bytes());
        let pem = pem.map_err(|error| format!("failed to parse the certificate chain: {error}"))?;
        let first = pem.certificates.first().ok_or("the response contains no certificate")?;
        let first = X509::parse(first)
            .map_err(|error| format!("failed to parse the certificate: {error}"))?;

        let (begins, ends) = first.validity();
        let at = |seconds: u64| WallTime(seconds.saturating_mul(1_000));
        let chain = pem.certificates.iter().map(|one| Bytes::copy_from_slice(one)).collect();
        Ok(Issued { chain, key, begins: at(begins), ends: at(ends) })
    }
}

/// The identifier under which the CA knows a certificate to renew (RFC 9773, section 4.1).
pub(super) fn identifier(certificate: &[u8]) -> Option<CertificateIdentifier<'static>> {
    let certificate = X509::parse(certificate).ok()?;
    Some(CertificateIdentifier {
        authority_key_identifier: BASE64.encode(certificate.authority_key_id()?).into(),
        serial: BASE64.encode(certificate.serial()).into(),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SerialNumber};

    use super::*;

    #[test]
    fn certificate_identifier_matches_rfc_9773_example() {
        let [authority_key, key] =
            [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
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
