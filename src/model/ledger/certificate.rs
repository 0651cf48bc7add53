//! The certificates of the whole fleet, as records of the ledger.
//!
//! Uploaded certificates have a record for each source and name. For ordered ones there are three
//! kinds: the account at the certificate authority, the state of each name, and the certificate of each
//! name. State and certificate are apart, so that an attempt to renew does not send the certificate to
//! all nodes again. Private keys are here only in sealed form.

use std::time::Duration;

use bytes::Bytes;

use super::marks;
use crate::ids::RuleId;
use crate::moment::{WallTime, millis};
use crate::words;

/// How `ManagedName::failure` begins if the cause is the CA or the way to it, and not the name.
pub const CA_UNAVAILABLE: &str = "the certificate authority cannot be used";

/// The source of the certificates that operators upload with `certificate put`.
pub const MANUAL_SOURCE: &str = "upload";
/// What follows the prefix of a `sync` in the source of its `--default-certificate`. No name of a
/// Secret has an underscore.
pub const DEFAULT_SOURCE: &str = "secret/_default";
/// The name under which a certificate without DNS names is uploaded for all hosts. The token of every `sync`
/// allows it.
pub const LAST_DEFAULT_NAME: &str = "default.owner.invalid";

/// A record about certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateRecord {
    /// The account that orders; there is one.
    Account(AcmeAccount),
    /// A name that certificates are ordered for.
    Name(ManagedName),
    /// The newest certificate of a name.
    Certificate(FleetCertificate),
    /// A certificate that was issued elsewhere.
    Upload(Upload),
    /// The generation of the key that seals the next uploads; there is one such record.
    UploadKey(u64),
}

/// A certificate that was issued elsewhere, for one of its names. The fleet cannot renew it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// Nodes select it only for its `name`, whatever other names it has.
    pub certificate: FleetCertificate,
    /// Who keeps it up to date: `MANUAL_SOURCE`, or the prefix of a `sync` and one of its Secrets.
    pub source: String,
    /// The generation of the key that seals its private key.
    pub generation: u64,
    /// Whether its issuer is its subject. Every other valid certificate then takes precedence.
    pub is_self_signed: bool,
}

/// An account at a certificate authority (RFC 8555).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeAccount {
    /// The hash of its public key: every node answers challenges with it.
    pub thumbprint: String,
    /// The URL of the authority's directory.
    pub directory: String,
    /// How often the key for private keys was replaced, because a node that had it was revoked.
    pub generation: u64,
    /// The key that seals the next private keys: nodes get it ahead.
    pub next_key: SealingKeyId,
    /// Whether nodes ask for certificates that clients want.
    pub on_demand: bool,
    /// The account's URL and private key, for orchestrators.
    pub credentials: Sealed,
}

/// A secret, encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// The key that opens it.
    pub key: SealingKeyId,
    /// The nonce, the encrypted secret and its tag.
    pub content: Bytes,
}

/// Names a key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SealingKeyId(pub [u8; 8]);

/// A name that certificates are ordered for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagedName {
    /// A host name in lower case; `*.` before it makes it a wildcard.
    pub name: String,
    /// Why it is here.
    pub origin: NameOrigin,
    /// How the CA verifies the name, in the first order and in renewals.
    pub challenge: Challenge,
    /// The order under way. It counts until its time is over, whatever became of its orchestrator.
    pub order: Option<OrderUnderWay>,
    /// Attempts that failed since the last certificate.
    pub failures: u32,
    /// Why the last one did, for people; empty after a success.
    pub failure: String,
    /// No attempt is made before this time.
    pub retry: WallTime,
    /// When a new certificate is due; 0 for at once.
    pub renew: WallTime,
    /// The certificate is to be revoked once it is replaced: its key may be known to others.
    pub revoke: bool,
    /// The directory of the CA that issued the certificate. Empty without a certificate, and in records
    /// of earlier releases, where it stands for the directory of the account.
    pub issued_by: String,
    /// Replaced certificates that the CA has not revoked yet, in DER.
    pub to_revoke: Vec<Bytes>,
}

/// Who orders a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderUnderWay {
    /// The orchestrator, as others reach it.
    pub by: String,
    /// When the others may order in its place.
    pub until: WallTime,
    /// The order at the authority, which another orchestrator can continue; empty before there is one.
    pub url: String,
}

words! {
    /// Why certificates are ordered for a name.
    pub enum NameOrigin {
        /// Somebody asked for it.
        Operator = "operator",
        /// A rule has it as its host.
        Rule = "rule",
        /// A client connected with it, and the application agreed.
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
    /// The name it was ordered or uploaded for.
    pub name: String,
    /// The certificate and its issuers, in DER.
    pub chain: Vec<Bytes>,
    /// Its private key, in DER.
    pub key: Sealed,
    /// From when on it is valid.
    pub begins: WallTime,
    /// When it expires.
    pub ends: WallTime,
}

impl CertificateRecord {
    /// The id of its record.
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
    /// The host name or wildcard for which nodes select it.
    pub fn name(&self) -> &str {
        &self.certificate.name
    }

    /// Whether an operator has uploaded it, and no `sync`.
    pub fn is_manual(&self) -> bool {
        self.source == MANUAL_SOURCE
    }
}

impl Challenge {
    /// The challenge of a name for which none was chosen. CAs verify wildcards only by DNS.
    pub fn default_for(name: &str) -> Challenge {
        if name.starts_with("*.") { Challenge::Dns } else { Challenge::Http }
    }

    /// The challenge with this word, or the name's default if the word is empty or unknown.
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

    /// Whether it has a certificate of a CA other than the one with this directory.
    pub fn is_of_other_ca(&self, directory: &str) -> bool {
        !self.issued_by.is_empty() && self.issued_by != directory
    }

    /// Whether it stands for all names below another one.
    pub fn is_wildcard(&self) -> bool {
        self.name.starts_with("*.")
    }
}

impl FleetCertificate {
    /// When it is replaced, unless the authority says otherwise: after two thirds of its life, or half
    /// of a short one, so that there is time for several attempts.
    pub fn renewal(&self) -> WallTime {
        let life = self.ends.0.saturating_sub(self.begins.0);
        let used = if life < millis(SHORT) { life / 2 } else { life / 3 * 2 };
        WallTime(self.begins.0 + used)
    }

    /// Whether half of the time for its renewal has passed.
    pub fn is_late(&self, now: WallTime) -> bool {
        let due = self.renewal().0;
        now.0 > due + self.ends.0.saturating_sub(due) / 2
    }
}

/// The id of the account's record.
pub fn account_id() -> RuleId {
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

/// Identifies a certificate together with its issuers.
pub fn chain_digest(chain: &[Bytes]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for der in chain {
        hasher.update(der);
    }
    *hasher.finalize().as_bytes()
}

/// Names may be longer than ids, and have other characters.
fn id(kind: &str, name: &str) -> RuleId {
    let hash = blake3::hash(format!("{kind}/{name}").as_bytes()).to_hex();
    let text = format!("{}{}", marks::CERTIFICATE, &hash[..32]);
    RuleId::parse(&text).expect("the prefix and hexadecimal digits are an id")
}

/// The life of certificates for which a third would be too short to notice that something is wrong.
const SHORT: Duration = Duration::from_secs(10 * 86_400);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record_kind::RecordKind;

    const DAY: u64 = 86_400_000;

    #[test]
    fn certificates_of_all_lengths_leave_time_for_their_renewal() {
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
    fn a_wildcard_covers_exactly_one_label() {
        assert!(covers("a.example", "a.example") && covers("*.example", "a.example"));
        assert!(covers("*.example", "*.example"));
        assert!(!covers("*.example", "a.b.example") && !covers("*.example", "example"));
        assert!(!covers("a.example", "*.example") && !covers("*.example", "*.b.example"));
    }

    #[test]
    fn ids_are_those_of_certificates_for_every_name() {
        let long = "a.".repeat(126);
        let ids = ["shop.example.com", "*.example.com", &long].map(name_id);
        assert!(ids.iter().all(|id| id.kind() == RecordKind::Certificate));
        assert_ne!(name_id("a"), certificate_id("a"));
    }
}
