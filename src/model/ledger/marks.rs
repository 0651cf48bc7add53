//! Ledger records that are not rules: revocations, joins of nodes, and certificates.
//!
//! Revocations and joins are written as retired records, which replicate like deleted rules.
//! Unlike deleted rules, they must not be forgotten while a credential that they invalidate may
//! still be used. Certificate records have a body (see `certificate`), which cannot be mistaken
//! for a rule.

use std::time::Duration;

use data_encoding::HEXLOWER;

use super::key::PublicKey;
use super::record::Record;
use crate::ids::RuleId;
use crate::moment::{WallTime, millis};
pub use crate::record_kind::{CERTIFICATE, JOINED, REVOKED};
use crate::record_kind::{RETIRED_KEY, RecordKind, TOKEN};

/// The longest lifetime of a credential, plus a margin of some days.
const MAX_CREDENTIAL_AGE: Duration = Duration::from_hours(400 * 24);

/// The id of the record that revokes all earlier credentials of a person or a program.
pub fn revocation_of_person(name: &str) -> Option<RuleId> {
    RuleId::parse(&format!("{REVOKED}person.{name}"))
}

/// The id of the record that revokes all earlier credentials of a node.
pub fn revocation_of_node(name: &str) -> Option<RuleId> {
    RuleId::parse(&format!("{REVOKED}node.{name}"))
}

/// The id of the record that voids the overrides signed with a token's writer key.
pub fn revocation_of_writer(key: &PublicKey) -> Option<RuleId> {
    RuleId::parse(&format!("{REVOKED}writer.{}", HEXLOWER.encode(&key.0[..16])))
}

/// The id of a record that accompanies `revocation` and drains the revoked nodes, so that they
/// report that they are not ready.
pub fn drain_with(revocation: &RuleId) -> Option<RuleId> {
    RuleId::parse(&format!("{revocation}.drain"))
}

/// The id of the record of the token with this serial number.
pub fn record_of_token(serial: u64) -> RuleId {
    RuleId::parse(&format!("{TOKEN}{serial:016x}")).expect("the prefix and digits are an id")
}

/// The id of the record that invalidates the credentials signed by a previous cluster key.
pub fn retirement_of_key(key: &PublicKey) -> Option<RuleId> {
    let short = HEXLOWER.encode(&key.0[..16]);
    RuleId::parse(&format!("{RETIRED_KEY}{short}"))
}

/// Whether the ledger must keep this record, because a credential that it invalidates may not have
/// expired yet.
pub fn is_needed(record: &Record, now: WallTime) -> bool {
    match record.id.kind() {
        RecordKind::Rule | RecordKind::Certificate => false,
        // A cluster key does not expire.
        RecordKind::RetiredKey => true,
        RecordKind::Revocation | RecordKind::Join => {
            record.created.0.saturating_add(millis(MAX_CREDENTIAL_AGE)) > now.0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_kind_is_derived_from_id() {
        let id = |text: &str| RuleId::parse(text);
        for (id, kind) in [
            (id("shop"), RecordKind::Rule),
            (id("tradewind.revoked"), RecordKind::Rule),
            (id("tradewind.certificate.shop"), RecordKind::Rule),
            (id(&format!("{CERTIFICATE}{}", "0".repeat(33))), RecordKind::Rule),
            (id(&format!("{CERTIFICATE}{}", "0f".repeat(16))), RecordKind::Certificate),
            (Some(record_of_token(7)), RecordKind::Certificate),
            (id("tradewind.joined.fra1"), RecordKind::Join),
            (revocation_of_node("fra1"), RecordKind::Revocation),
            (revocation_of_person("key"), RecordKind::Revocation),
            (retirement_of_key(&PublicKey([7; 32])), RecordKind::RetiredKey),
        ] {
            assert_eq!(id.as_ref().unwrap().kind(), kind, "{id:?}");
        }
    }
}
