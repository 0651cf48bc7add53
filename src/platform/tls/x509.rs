//! Reads names, dates and key identifiers of X.509 certificates (RFC 5280).
//!
//! Nothing is verified here: signatures and chains are checked by webpki.

use std::net::IpAddr;

use rustls::pki_types::{DnsName, PrivateKeyDer};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::error::X509Error;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::time::ASN1Time;

use super::{distinguished_name, name_constraints};

/// A parsed certificate.
pub struct X509<'a>(X509Certificate<'a>);

impl<'a> X509<'a> {
    pub fn parse(der: &'a [u8]) -> Result<X509<'a>, X509Error> {
        Ok(X509(X509Certificate::from_der(der)?.1))
    }

    /// The valid DNS names in lower case, with the `*.` of wildcards. Unlike webpki, this includes
    /// wildcards with one label, such as `*.internal` of a private network.
    pub fn dns_names(&self) -> Vec<String> {
        let Ok(Some(extension)) = self.0.subject_alternative_name() else { return Vec::new() };

        let is_valid = |name: &str| DnsName::try_from(name.trim_prefix("*.")).is_ok();
        let names = extension.value.general_names.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) if is_valid(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        names.collect()
    }

    /// Whether the certificate's key usage allows client authentication, by the same rule as in
    /// OpenSSL.
    pub(crate) fn may_authenticate(&self) -> bool {
        let usage = self.0.key_usage().ok().flatten();
        usage.is_none_or(|it| it.value.digital_signature() || it.value.key_agreement())
    }

    /// The URIs among the certificate's alternative names, such as a SPIFFE ID, followed by its
    /// common names.
    pub(super) fn other_names(&self) -> Vec<&str> {
        let extension = self.0.subject_alternative_name().ok().flatten();
        let names = extension.into_iter().flat_map(|it| &it.value.general_names);
        let uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
        uris.chain(self.common_names()).collect()
    }

    pub fn common_names(&self) -> Vec<&str> {
        self.0.subject().iter_common_name().filter_map(|it| it.as_str().ok()).collect()
    }

    /// Whether this trusted certificate is a CA, rather than the certificate of a single client.
    ///
    /// A certificate without basic constraints, such as an X.509 version 1 root, is a CA if it is
    /// self-issued or its key usage allows signing certificates.
    pub(super) fn may_issue(&self) -> bool {
        if let Ok(Some(constraints)) = self.0.basic_constraints() {
            return constraints.value.ca;
        }
        let usage = self.0.key_usage().ok().flatten();
        self.is_self_issued() || usage.is_some_and(|it| it.value.key_cert_sign())
    }

    /// The DER-encoded CA name to send to clients, so that they offer a certificate that this
    /// trusted one accepts. For a CA, that is its subject. For a client's own certificate, it is
    /// its issuer.
    pub fn authority_name(&self) -> &[u8] {
        if self.may_issue() { self.0.subject().as_raw() } else { self.0.issuer().as_raw() }
    }

    /// Whether this CA's name constraints allow `name`, which is a URI or a common name from
    /// `other_names`.
    pub(super) fn may_certify(&self, name: &str) -> bool {
        let constraints = self.0.name_constraints();
        constraints.is_ok_and(|it| it.is_none_or(|it| name_constraints::permit(it.value, name)))
    }

    /// The certificate's subject as text (RFC 4514).
    pub fn subject(&self) -> String {
        distinguished_name::text(self.0.subject())
    }

    /// The certificate's issuer as text (RFC 4514).
    pub fn issuer(&self) -> String {
        distinguished_name::text(self.0.issuer())
    }

    /// The IP addresses for which the certificate is valid.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let Ok(Some(extension)) = self.0.subject_alternative_name() else { return Vec::new() };
        let addresses = extension.value.general_names.iter().filter_map(|name| match *name {
            GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d])),
            GeneralName::IPAddress(bytes) => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
            _ => None,
        });
        addresses.collect()
    }

    /// Whether the certificate has the extension for subject alternative names, even a malformed one.
    pub(crate) fn has_alternative_names(&self) -> bool {
        !matches!(self.0.subject_alternative_name(), Ok(None))
    }

    /// Whether this certificate's subject is the issuer of `other`.
    pub(crate) fn is_issuer_of(&self, other: &X509<'_>) -> bool {
        self.0.subject().as_raw() == other.0.issuer().as_raw()
    }

    /// Whether the certificate's issuer equals its subject, as in a self-signed certificate.
    pub(crate) fn is_self_issued(&self) -> bool {
        self.0.issuer().as_raw() == self.0.subject().as_raw()
    }

    /// The public key with its algorithm, in DER.
    pub(crate) fn public_key_info(&self) -> &[u8] {
        self.0.public_key().raw
    }

    /// The first and the last second in which the certificate is valid, counted from 1970.
    pub fn validity(&self) -> (u64, u64) {
        let seconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
        (seconds(self.0.validity().not_before), seconds(self.0.validity().not_after))
    }

    /// The serial number as DER encodes it, which may begin with a zero byte.
    pub fn serial(&self) -> &[u8] {
        self.0.raw_serial()
    }

    /// The identifier of the issuer's key (RFC 5280, section 4.2.1.1).
    pub fn authority_key_id(&self) -> Option<&[u8]> {
        self.0.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
            _ => None,
        })
    }

    /// The curve of the certificate's key, if the TLS library does not support it.
    pub(crate) fn unsupported_curve(&self) -> Option<&'static str> {
        unsupported_curve(self.0.public_key().algorithm.parameters.as_ref()?)
    }
}

/// The curve of a private key, if the TLS library does not support it. The key's nested DER fields
/// are searched, because both PKCS #8 and SEC 1 name the curve there.
pub(crate) fn unsupported_key_curve(key: &PrivateKeyDer<'_>) -> Option<&'static str> {
    let fields = elements(elements(key.secret_der()).next()?.data);
    let constructed = fields.filter(|field| field.header.is_constructed());
    constructed.flat_map(|field| elements(field.data)).find_map(|it| unsupported_curve(&it))
}

/// Returns the name of the curve that `parameters` identifies, if the curve is known to be
/// unsupported (SEC 2, appendix A.2.1).
fn unsupported_curve(parameters: &Any<'_>) -> Option<&'static str> {
    match parameters.as_oid().ok()?.to_id_string().as_str() {
        "1.3.132.0.10" => Some("secp256k1"),
        "1.3.132.0.33" => Some("P-224"),
        _ => None,
    }
}

/// The consecutive DER elements in `der`, up to the first that is malformed.
fn elements(mut der: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || {
        let (rest, element) = Any::from_der(der).ok()?;
        der = rest;
        Some(element)
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, IsCa, KeyPair};

    use super::*;
    use crate::tls::pem::Pem;

    fn signed(parameters: &CertificateParams) -> Vec<u8> {
        parameters
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .der()
            .to_vec()
    }

    #[test]
    fn certificate_with_ca_false_cannot_issue_certificates() {
        for (is_ca, expected) in [(IsCa::ExplicitNoCa, false), (IsCa::NoCa, true)] {
            let mut parameters = CertificateParams::default();
            parameters.is_ca = is_ca;
            assert_eq!(X509::parse(&signed(&parameters)).unwrap().may_issue(), expected);
        }
    }

    #[test]
    fn x509_parser_returns_only_valid_dns_names() {
        let names = ["*.Internal", "A.internal", "*.b.internal", "*", "a*.b.c", "a b", "10.0.0.1"];
        let der = signed(&CertificateParams::new(names.map(String::from)).unwrap());

        let read = X509::parse(&der).unwrap().dns_names();
        assert_eq!(read, ["*.internal", "a.internal", "*.b.internal"]);

        assert!((0..der.len()).all(|end| X509::parse(&der[..end]).is_err()));
    }

    #[test]
    fn x509_parser_reads_utc_and_generalized_time() {
        let mut parameters = CertificateParams::default();
        parameters.not_before = rcgen::date_time_ymd(2020, 1, 1);
        // From 2050 on, a date is a GeneralizedTime.
        parameters.not_after = rcgen::date_time_ymd(2050, 1, 1);
        let validity = X509::parse(&signed(&parameters)).unwrap().validity();
        assert_eq!(validity, (1_577_836_800, 2_524_608_000));
    }

    #[test]
    fn x509_parser_ignores_extensions_embedded_in_other_extensions() {
        let names = b"\x06\x03\x55\x1d\x11\x04\x07\x30\x05\x82\x03*.a";
        let key_id = b"\x06\x03\x55\x1d\x23\x04\x05\x30\x03\x80\x01\x07";
        let content = [&names[..], key_id].concat();
        let mut parameters = CertificateParams::default();
        parameters.custom_extensions.push(CustomExtension::from_oid_content(&[1, 2, 3], content));
        let der = signed(&parameters);
        let certificate = X509::parse(&der).unwrap();
        assert!(certificate.dns_names().is_empty());
        assert_eq!(certificate.authority_key_id(), None);
    }

    #[test]
    fn reports_unsupported_curve_in_certificates_and_keys() {
        let pem =
            Pem::read(include_bytes!("../../../tests/data/certificates/secp256k1.pem")).unwrap();
        assert_eq!(
            X509::parse(&pem.certificates[0]).unwrap().unsupported_curve(),
            Some("secp256k1")
        );
        assert_eq!(unsupported_key_curve(&pem.keys[0]), Some("secp256k1"));
        let sec1 = b"\x30\x0f\x02\x01\x01\x04\x01\x01\xa0\x07\x06\x05\x2b\x81\x04\x00\x0a";
        assert_eq!(unsupported_key_curve(&PrivateKeyDer::Sec1(sec1[..].into())), Some("secp256k1"));
        let supported = signed(&CertificateParams::default());
        assert_eq!(X509::parse(&supported).unwrap().unsupported_curve(), None);
    }
}
