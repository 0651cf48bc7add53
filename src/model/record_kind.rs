//! The kinds of records in a ledger.
//!
//! A record's kind is derived from the prefix of its id, and is neither stored nor signed. Only
//! this module interprets these prefixes.

/// The id prefix of revocations.
pub const REVOKED: &str = "tradewind.revoked.";
/// The id prefix of the records of joined nodes.
pub const JOINED: &str = "tradewind.joined.";
/// The id prefix of certificate records, which is followed by 32 hexadecimal digits.
pub const CERTIFICATE: &str = "tradewind.certificate.";
/// The id prefix of token records, which is followed by 16 hexadecimal digits. The ids look like
/// those of certificates, and are part of the signed ledger.
pub const TOKEN: &str = "tradewind.certificate.0000000000000000";
/// The id prefix of the records of retired cluster keys.
pub(super) const RETIRED_KEY: &str = "tradewind.revoked.key.";

/// The kind of a ledger record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    /// A rule. Only orchestrators write the other kinds.
    Rule,
    /// Revokes all earlier credentials of a person, a program or a node.
    Revocation,
    /// Revokes the credentials that a previous cluster key signed.
    RetiredKey,
    /// Records when a node joined.
    Join,
    /// A certificate of the fleet, the state of its name, the ACME account, or the record of a token.
    Certificate,
}

impl RecordKind {
    /// The kind of the record with this id.
    pub fn of(id: &str) -> RecordKind {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_hash = |hash: &str| hash.len() == 32 && hash.bytes().all(is_digit);

        if id.starts_with(RETIRED_KEY) {
            RecordKind::RetiredKey
        } else if id.starts_with(REVOKED) {
            RecordKind::Revocation
        } else if id.starts_with(JOINED) {
            RecordKind::Join
        } else if id.strip_prefix(CERTIFICATE).is_some_and(is_hash) {
            RecordKind::Certificate
        } else {
            RecordKind::Rule
        }
    }
}
