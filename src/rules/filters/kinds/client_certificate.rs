//! `clientCertificate`: requests need a certificate that one of the rule's CAs has issued.

use std::sync::Arc;

use tradewind_model::limits::{CLIENT_AUTHORITIES, CLIENT_NAMES, CONDITIONS};
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Filter, FilterSettings, same};

use super::authorities::{certificates, is_whole};
use crate::filters::active::Activation;
use crate::filters::auth::{AuthMethod, CertificateAuth, CertificateField, header};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "clientCertificate",
    effect: FilterEffect::Protects(ProtectionKind::Authentication, "client certificate"),
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Handshake,
    in_annotation: false,
    kept_by_sync: KeptBySync::InPlaceOfSecret,
    repeats: false,
    read,
    activate,
    describe,
};

/// The maximum number of hexadecimal digits in a serial number, which has up to 20 bytes (RFC 5280,
/// section 4.1.2.2) and a leading zero byte.
const MAX_SERIAL_DIGITS: usize = 42;
const FINGERPRINT_DIGITS: usize = 64;

const FIELDS: [(&str, CertificateField); 5] = [
    ("name", CertificateField::Name),
    ("subject", CertificateField::Subject),
    ("issuer", CertificateField::Issuer),
    ("pem", CertificateField::Pem),
    ("verified", CertificateField::Verified),
];

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    if !reading.matching.has_hosts_or_own_ports && !reading.matching.has_problems {
        let error = InvalidValue::new(
            "requires match.hosts; otherwise browsers would prompt for a \
             certificate on every host",
        );
        findings.add(
            &settings.at,
            error
                .code(ProblemCode::Missing)
                .hint("list the hosts that require a client certificate, or use a named port"),
        );
    }

    settings.require("ca", findings);
    let mut authorities = Vec::new();
    let keep = |pem: &str| {
        authorities = read_authorities(pem)?;
        Ok(pem.to_owned())
    };
    let ca = settings.read("ca", keep, findings);

    // Read which certificates of these CAs are accepted.
    let names = settings.read_list("names", CLIENT_NAMES, client_name, findings);
    let common_names = settings.read_list("commonNames", CLIENT_NAMES, client_name, findings);
    let revoked_serials = settings.read_list("revokedSerials", CLIENT_NAMES, serial, findings);
    let revoked_fingerprints =
        settings.read_list("revokedFingerprints", CLIENT_NAMES, fingerprint, findings);
    let is_optional = settings.flag("optional", findings).unwrap_or_default();

    // Read which fields the target receives as headers.
    let readers = (field_name as fn(&str) -> _, header as fn(&str) -> _);
    let copied = settings.read_pairs("copyFields", CONDITIONS, "field", readers, findings);
    let copied =
        FIELDS.iter().filter_map(|(name, it)| Some((*it, copied.get(*name)?.parse().ok()?)));
    let copied = copied.collect();

    let auth = CertificateAuth {
        authorities,
        names,
        common_names,
        revoked_serials,
        revoked_fingerprints,
        is_optional,
        copied,
    };
    ca.map(|_| Filter::Other(Arc::new(auth)))
}

fn serial(text: &str) -> Result<String, InvalidValue> {
    hex_digits(text).filter(|it| (1..=MAX_SERIAL_DIGITS).contains(&it.len())).ok_or_else(|| {
        InvalidValue::new(format!("{} is not a hexadecimal serial number", quoted(text)))
            .hint("copy the digits from: openssl x509 -noout -serial -in FILE")
    })
}

fn fingerprint(text: &str) -> Result<String, InvalidValue> {
    hex_digits(text).filter(|it| it.len() == FINGERPRINT_DIGITS).ok_or_else(|| {
        InvalidValue::new(format!("{} is not a SHA-256 fingerprint", quoted(text)))
            .hint("copy the digits from: openssl x509 -noout -fingerprint -sha256 -in FILE")
    })
}

/// Returns hexadecimal digits in lower case, without the colons that tools print between them.
fn hex_digits(text: &str) -> Option<String> {
    let digits = text.replace(':', "").to_ascii_lowercase();
    digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then_some(digits)
}

fn read_authorities(pem: &str) -> Result<Vec<Vec<u8>>, InvalidValue> {
    let all = certificates(pem)?;
    if all.len() > CLIENT_AUTHORITIES {
        let error = InvalidValue::new(format!(
            "contains {} CAs, but the limit is {CLIENT_AUTHORITIES}",
            all.len()
        ));
        return Err(error
            .code(ProblemCode::TooLarge)
            .hint("list only the CAs that issue your client certificates"));
    }

    match all.iter().position(|der| !is_whole(der)) {
        Some(at) => {
            Err(InvalidValue::new(format!("certificate {} is corrupt or incomplete", at + 1))
                .hint("copy the complete contents of the CA file again"))
        }
        None => Ok(all),
    }
}

/// Reads the name of a client. Any printable text is allowed, because it may be a common name.
fn client_name(text: &str) -> Result<String, InvalidValue> {
    if text.trim().is_empty() || text.contains(char::is_control) {
        let error = InvalidValue::new("must not be empty or contain control characters");
        return Err(error.hint("use a DNS name, a URI or a common name"));
    }
    Ok(text.to_owned())
}

fn field_name(text: &str) -> Result<String, InvalidValue> {
    let names = FIELDS.map(|(name, _)| name);
    if names.contains(&text) {
        return Ok(text.to_owned());
    }

    let error = InvalidValue::new(format!("unknown certificate field {}", quoted(text)));
    Err(error.hint(format!("valid fields: {}", names.join(", "))))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(settings) = filter.settings::<CertificateAuth>() {
        activation.authenticate(AuthMethod::Certificate(Arc::new(settings.clone())));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let is_optional = filter.settings::<CertificateAuth>()?.is_optional;
    Some(if is_optional { "optional client certificate" } else { "client certificate" }.to_owned())
}

impl FilterSettings for CertificateAuth {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn protects(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::documents::document::rule_data_from_json;

    #[test]
    fn invalid_client_certificate_settings_are_rejected() {
        let pem = |body: &str| {
            format!("-----BEGIN CERTIFICATE-----\r\n{body}\r\n-----END CERTIFICATE-----\r\n")
        };
        let ca = pem("MAA=");
        let problem = |hosts: &[&str], settings: Value| {
            let filters = json!([{ "clientCertificate": settings }]);
            let mut data = json!({ "site": {}, "filters": filters });
            if !hosts.is_empty() {
                data["match"] = json!({ "hosts": hosts });
            }
            rule_data_from_json("api", &data).err().map(|it| it.to_string()).unwrap_or_default()
        };

        assert_eq!(problem(&["a.example"], json!({ "ca": ca.repeat(64) })), "");
        assert!(problem(&[], json!({ "ca": ca })).contains("requires match.hosts"));

        for (settings, cause) in [
            (json!({}), "ca"),
            (json!({ "ca": "/etc/ssl/ca.pem" }), "PEM-encoded"),
            (
                json!({ "ca": ca.clone() + &ca.replace("CERTIFICATE", "PRIVATE KEY") }),
                "without any private key",
            ),
            (json!({ "ca": ca.clone() + &pem("MIIBszCC") }), "certificate 2 is corrupt"),
            (json!({ "ca": ca.repeat(65) }), "the limit is 64"),
            (json!({ "ca": ca, "names": [] }), "any certificate"),
            (json!({ "ca": ca, "commonNames": [] }), "any certificate"),
            (json!({ "ca": ca, "revokedSerials": ["serial=1A"] }), "-serial"),
            (json!({ "ca": ca, "revokedSerials": ["ab".repeat(32)] }), "-serial"),
            (json!({ "ca": ca, "revokedFingerprints": ["ab".repeat(20)] }), "-sha256"),
            (json!({ "ca": ca, "copyFields": { "cn": "x-client" } }), "name, subject"),
            (json!({ "ca": ca, "copyFields": { "name": "host" } }), "set by the proxy"),
        ] {
            let text = problem(&["a.example"], settings);
            assert!(text.contains(cause), "{cause}: {text}");
        }
    }
}
