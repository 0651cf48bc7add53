//! The certificates of the whole fleet, as records of the ledger.
//!
//! Uploaded certificates have one record for each source and name. ACME uses three kinds of record:
//! the account at the CA, the state of each name, and the certificate of each name. State and
//! certificate are separate records, so that a renewal attempt does not send the certificate to all
//! nodes again. Private keys are stored only in sealed (encrypted) form.

use std::time::Duration;

use bytes::Bytes;

use super::marks;
use crate::ids::RuleId;
use crate::moment::{WallTime, millis};
use crate::words;

/// The prefix of `ManagedName::failure` when the fault lies with the CA or the connection to it,
/// and not with the name.
pub const CA_UNAVAILABLE: &str = "the certificate authority cannot be used";

/// The source of the certificates that operators upload with `certificate put`.
pub const MANUAL_SOURCE: &str = "upload";
/// The source name of a certificate that `sync --default-certificate` uploads. It follows the
/// prefix of that `sync`. It cannot collide with a Kubernetes Secret, whose name has no underscore.
pub const DEFAULT_SOURCE: &str = "secret/_default";
/// The placeholder name under which a certificate without DNS names is uploaded as the default for
/// all hosts. The token of every `sync` allows this name.
pub const LAST_DEFAULT_NAME: &str = "default.owner.invalid";

/// A record about certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateRecord {
    /// The fleet's only ACME account.
    Account(AcmeAccount),
    /// A name that certificates are ordered for.
    Name(ManagedName),
    /// The newest certificate of a name.
    Certificate(FleetCertificate),
    /// A certificate that was issued elsewhere.
    Upload(Upload),
    /// The generation of the key that encrypts the private keys of future uploads. The ledger has
    /// one such record.
    UploadKey(u64),
}

/// A certificate that was issued elsewhere, for one of its names. The fleet cannot renew it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The certificate and its key. Nodes select it only for its `name`, even if it covers other
    /// names too.
    pub certificate: FleetCertificate,
    /// The source that keeps the upload current: `MANUAL_SOURCE`, or the prefix of a `sync`
    /// followed by one of its Secrets.
    pub source: String,
    /// The generation of the key that encrypts the certificate's private key.
    pub generation: u64,
    /// Whether the certificate is self-signed. Any other valid certificate then takes precedence.
    pub is_self_signed: bool,
}

/// An account at a certificate authority (RFC 8555).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeAccount {
    /// The hash of the account's public key, which nodes need to answer challenges.
    pub thumbprint: String,
    /// The URL of the CA's ACME directory.
    pub directory: String,
    /// How many times the key that encrypts private keys was replaced, because a node that held it
    /// was revoked.
    pub generation: u64,
    /// The id of the key that will encrypt future private keys. Nodes fetch that key in advance.
    pub next_key: SealingKeyId,
    /// Whether nodes request certificates on demand, for the names that clients connect with.
    pub on_demand: bool,
    /// The account's URL and private key, for orchestrators.
    pub credentials: Sealed,
}

/// An encrypted secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// The id of the key that decrypts `content`.
    pub key: SealingKeyId,
    /// The nonce, the encrypted secret and its tag.
    pub content: Bytes,
}

/// Identifies a key that encrypts secrets in the ledger, without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SealingKeyId(pub [u8; 8]);

/// A name that certificates are ordered for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagedName {
    /// A host name in lower case; `*.` before it makes it a wildcard.
    pub name: String,
    /// Why the fleet manages this name.
    pub origin: NameOrigin,
    /// How the CA verifies the name, in the first order and in renewals.
    pub challenge: Challenge,
    /// The order in progress. It stays valid until it times out, even if its orchestrator has
    /// stopped.
    pub order: Option<OrderUnderWay>,
    /// Attempts that failed since the last certificate.
    pub failures: u32,
    /// The error message of the last failed attempt. Empty after a success.
    pub failure: String,
    /// No attempt is made before this time.
    pub retry: WallTime,
    /// When a new certificate is due. 0 means immediately.
    pub renew: WallTime,
    /// Whether to revoke the certificate once it is replaced, because its key may be compromised.
    pub revoke: bool,
    /// The directory URL of the CA that issued the certificate, or empty without a certificate. A
    /// stored record may have a certificate but no URL, which means the account's directory.
    pub issued_by: String,
    /// Replaced certificates that the CA has not revoked yet, in DER.
    pub to_revoke: Vec<Bytes>,
}

/// An orchestrator's claim on ordering the certificate of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderUnderWay {
    /// The orchestrator that orders, identified by the address at which others reach it.
    pub by: String,
    /// When other orchestrators may take over the order.
    pub until: WallTime,
    /// The URL of the ACME order, with which another orchestrator can continue. Empty until the CA
    /// has created the order.
    pub url: String,
}

words! {
    /// Why certificates are ordered for a name.
    pub enum NameOrigin {
        /// An operator requested a certificate for the name.
        Operator = "operator",
        /// The name is a host of a rule.
        Rule = "rule",
        /// A client connected with the name, and the application approved it.
        Demand = "demand",
    }

    /// How a CA verifies that the fleet may have a certificate for a name.
    pub enum Challenge {
        /// HTTP-01: nodes answer a request, so the name has to resolve to them.
        Http = "http",
        /// DNS-01: the operator's hook adds a TXT record, so the name may resolve to anything.
        Dns = "dns",
    }
}

/// A certificate with its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetCertificate {
    /// The name for which the certificate was ordered or uploaded.
    pub name: String,
    /// The certificate and its issuers, in DER.
    pub chain: Vec<Bytes>,
    /// The private key in DER, encrypted.
    pub key: Sealed,
    /// When the certificate becomes valid.
    pub begins: WallTime,
    /// When the certificate expires.
    pub ends: WallTime,
}

impl CertificateRecord {
    /// The id under which the ledger stores this record.
    pub fn id(&self) -> RuleId {
        match self {
            CertificateRecord::Account(_) => account_id(),
            CertificateRecord::Name(name) => name_id(&name.name),
            CertificateRecord::Certificate(certificate) => certificate_id(&certificate.name),
            CertificateRecord::Upload(upload) => upload_id(&upload.source, upload.name()),
            CertificateRecord::UploadKey(_) => id("upload-key", ""),
        }
    }
}

impl Upload {
    /// The host name or wildcard for which nodes select this certificate.
    pub fn name(&self) -> &str {
        &self.certificate.name
    }

    /// Whether an operator uploaded the certificate, rather than a `sync`.
    pub fn is_manual(&self) -> bool {
        self.source == MANUAL_SOURCE
    }
}

impl Challenge {
    /// The default challenge for a name. CAs verify wildcards only by DNS.
    pub(crate) fn default_for(name: &str) -> Challenge {
        if name.starts_with("*.") { Challenge::Dns } else { Challenge::Http }
    }

    /// Parses a challenge type. Returns the default for `name` if `word` is empty or unknown.
    pub fn parse_or_default(word: &str, name: &str) -> Challenge {
        Challenge::parse(word).unwrap_or_else(|| Challenge::default_for(name))
    }
}

impl ManagedName {
    /// A name that has no certificate yet.
    pub fn new(name: &str, origin: NameOrigin) -> ManagedName {
        ManagedName {
            name: name.to_owned(),
            origin,
            challenge: Challenge::default_for(name),
            order: None,
            failures: 0,
            failure: String::new(),
            retry: WallTime(0),
            renew: WallTime(0),
            revoke: false,
            issued_by: String::new(),
            to_revoke: Vec::new(),
        }
    }

    /// Whether the name's certificate was issued by a different CA than the one at `directory`.
    pub fn is_of_other_ca(&self, directory: &str) -> bool {
        !self.issued_by.is_empty() && self.issued_by != directory
    }

    /// Whether the name is a wildcard, such as `*.example.com`.
    pub fn is_wildcard(&self) -> bool {
        self.name.starts_with("*.")
    }
}

impl FleetCertificate {
    /// When to renew the certificate, unless the CA suggests another time.
    ///
    /// Renewal is due after two thirds of the lifetime, or half of a short lifetime, which leaves
    /// time for several attempts.
    pub fn renewal(&self) -> WallTime {
        let life = self.ends.0.saturating_sub(self.begins.0);
        let used = if life < millis(SHORT_LIFETIME) { life / 2 } else { life / 3 * 2 };
        WallTime(self.begins.0 + used)
    }

    /// Whether renewal is overdue: half of the time between `renewal` and expiry has passed.
    pub fn is_late(&self, now: WallTime) -> bool {
        let due = self.renewal().0;
        now.0 > due + self.ends.0.saturating_sub(due) / 2
    }
}

/// The id of the account's record.
pub(crate) fn account_id() -> RuleId {
    id("account", "")
}

/// The id of the record with the state of a name.
pub fn name_id(name: &str) -> RuleId {
    id("name", name)
}

/// The id of the record with the certificate of a name.
pub fn certificate_id(name: &str) -> RuleId {
    id("certificate", name)
}

/// The id of the record with the certificate that a source has uploaded for a name.
pub fn upload_id(source: &str, name: &str) -> RuleId {
    id("upload", &format!("{name} {source}"))
}

/// Whether a name in a certificate covers a host or a wildcard. A wildcard covers one label (RFC 9525,
/// section 6.3).
pub fn covers(certified: &str, name: &str) -> bool {
    let parent = name.split_once('.').map(|(_, parent)| parent);
    certified == name || parent.is_some_and(|parent| certified.strip_prefix("*.") == Some(parent))
}

/// A hash that identifies a certificate together with its issuers.
pub fn chain_digest(chain: &[Bytes]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for der in chain {
        hasher.update(der);
    }
    *hasher.finalize().as_bytes()
}

/// Builds a record id from a hash, because a name may be too long for an id or contain characters
/// that ids do not allow.
fn id(kind: &str, name: &str) -> RuleId {
    let hash = blake3::hash(format!("{kind}/{name}").as_bytes()).to_hex();
    let text = format!("{}{}", marks::CERTIFICATE, &hash[..32]);
    RuleId::parse(&text).expect("the prefix and hexadecimal digits are an id")
}

/// The lifetime below which a certificate is renewed halfway through. The usual last third would be
/// too little time to notice a failing renewal.
const SHORT_LIFETIME: Duration = Duration::from_hours(10 * 24);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_kind::RecordKind;

    const DAY: u64 = 86_400_000;

    #[test]
    fn certificate_renewal_time_scales_with_lifetime() {
        for (life, renewed, late) in [(90, 60, 75), (45, 30, 37), (6, 3, 4)] {
            let certificate = FleetCertificate {
                name: "shop.example.com".to_owned(),
                chain: Vec::new(),
                key: Sealed { key: SealingKeyId([0; 8]), content: Bytes::new() },
                begins: WallTime(DAY),
                ends: WallTime((1 + life) * DAY),
            };
            assert_eq!(certificate.renewal(), WallTime((1 + renewed) * DAY), "{life} days");
            assert!(!certificate.is_late(WallTime((1 + late) * DAY)));
            assert!(certificate.is_late(WallTime((2 + late) * DAY)));
        }
    }

    #[test]
    fn wildcard_certificate_covers_exactly_one_label() {
        assert!(covers("a.example", "a.example") && covers("*.example", "a.example"));
        assert!(covers("*.example", "*.example"));
        assert!(!covers("*.example", "a.b.example") && !covers("*.example", "example"));
        assert!(!covers("a.example", "*.example") && !covers("*.example", "*.b.example"));
    }

    #[test]
    fn any_hostname_maps_to_certificate_record_id() {
        let long = "a.".repeat(126);
        let ids = ["shop.example.com", "*.example.com", &long].map(name_id);
        assert!(ids.iter().all(|id| id.kind() == RecordKind::Certificate));
        assert_ne!(name_id("a"), certificate_id("a"));
    }
}
