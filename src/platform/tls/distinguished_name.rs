//! Writes the subject or the issuer of a certificate as text (RFC 4514), in the form that nginx
//! gets from OpenSSL.

use std::fmt::Write;

use data_encoding::HEXUPPER;
use x509_parser::asn1_rs::ToDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

const ATTRIBUTES: [(&str, &str); 17] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.42", "GN"),
    ("2.5.4.97", "organizationIdentifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
];

/// Formats a name as printable ASCII, such as `CN=billing,O=Partner\, Inc.`.
pub(super) fn text(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter().map(|part| Vec::from_iter(part.iter().map(attribute)).join("+")).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let known = ATTRIBUTES.iter().find(|(known, _)| *known == id).map(|(_, name)| *name);
    let mut text = format!("{}=", known.unwrap_or(&id));

    let Some(value) = known.and(attribute.as_str().ok()) else {
        let der = attribute.attr_value().to_der_vec().unwrap_or_default();
        return format!("{text}#{}", HEXUPPER.encode(&der));
    };

    for (at, byte) in value.bytes().enumerate() {
        let is_special = b"\"+,;<>\\".contains(&byte)
            || at == 0 && b" #".contains(&byte)
            || at + 1 == value.len() && byte == b' ';
        if is_special {
            text.push('\\');
        }
        match byte {
            b' '..=b'~' => text.push(char::from(byte)),
            _ => _ = write!(text, "\\{byte:02X}"),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use crate::tls::x509::X509;

    #[test]
    fn distinguished_name_escapes_special_characters() {
        let mut name = DistinguishedName::new();
        name.push(DnType::CountryName, "DE");
        name.push(DnType::OrganizationName, "#Müller, CN=admin+ ");
        name.push(DnType::CustomDnType(vec![1, 2, 3]), "x");
        name.push(DnType::CommonName, "a\r\nb\\");
        let mut params = CertificateParams::default();
        params.distinguished_name = name;
        let certificate = params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        assert_eq!(
            X509::parse(certificate.der()).unwrap().subject(),
            r"CN=a\0D\0Ab\\,1.2.3=#0C0178,O=\#M\C3\BCller\, CN=admin\+\ ,C=DE"
        );
    }
}
